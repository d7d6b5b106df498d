"""The source defines no new names with the words that docs/concepts/glossary.md has replaced."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import hasys

ROOT = Path(hasys.__file__).parent
RETIRED = {
    "afar", "anew", "desk", "door", "figures", "folder", "folders", "ledger", "mend", "mixture", "oath", "oaths",
    "parcel", "patience", "said", "seat", "seats", "somebody", "swear", "sworn", "tell", "told", "trouble", "troubles",
}  # fmt: skip
FIXED_NAMES = {
    "Door", "Figures", "accept_mixture", "door_port", "figures", "folder", "folders", "on_oath", "patience", "told",
    "trouble", "troubles",
}  # fmt: skip
"""Names that cannot change, because they are public, are command-line parameters, or are stored or sent."""


def defined_names(source: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
                yield name
            case ast.Name(id=name, ctx=ast.Store()) | ast.arg(arg=name):
                yield name
            case ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store()):
                yield name


def retired_names(source: str) -> set[str]:
    return {
        name
        for name in defined_names(source)
        if any(word.lower() in RETIRED for word in re.findall(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])", name))
    }


def test_retired_words_are_found_in_every_style_of_name() -> None:
    source = "class SeatIP:\n  def f(self, told_at, settled):\n    self._ledger = MOST_OATHS = 1"
    assert retired_names(source) == {"SeatIP", "told_at", "_ledger", "MOST_OATHS"}


def test_only_fixed_names_contain_retired_words() -> None:
    # All names of hasys.lab are public.
    files = [file for file in ROOT.rglob("*.py") if "_pb2" not in file.name and file.parent != ROOT / "lab"]
    found = {name for file in files for name in retired_names(file.read_text("utf-8"))}
    assert found == FIXED_NAMES, "use the terms of docs/concepts/glossary.md"
