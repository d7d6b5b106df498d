"""The questions that the manual's search must answer with its first result."""

import tomllib
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Question:
    """An entry of manual_questions.toml, which explains the fields."""

    english: str
    korean: str
    page: str
    heading: str
    answer: str = ""
    source: str = ""


_ENTRIES = tomllib.loads(Path(__file__).with_suffix(".toml").read_text("utf-8"))["question"]
QUESTIONS = [Question(**entry) for entry in _ENTRIES]
