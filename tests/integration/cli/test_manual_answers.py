"""The first result of the manual's search answers an administrator's question, in English and in Korean."""

from functools import cache

import pytest

from hasys.cli.commands.docs import read_sections
from hasys.cli.manual.search import Index, Section
from tests.support.manual_questions import QUESTIONS, Question

all_sections = cache(read_sections)


@cache
def index(korean: bool) -> Index:
    return Index(all_sections(), korean=korean)


def sections_of(page: str) -> list[Section]:
    return [section for section in all_sections() if section.page == page]


@pytest.mark.parametrize("directory", ["guides", "ko"])
@pytest.mark.parametrize("question", QUESTIONS, ids=lambda question: question.english)
def test_first_result_has_the_answer(question: Question, directory: str) -> None:
    # A translation has the same sections in the same order.
    position = [section.heading for section in sections_of(f"guides/{question.page}")].index(question.heading)
    expected = sections_of(f"{directory}/{question.page}")[position]
    korean = directory == "ko"
    first = index(korean).search(question.korean if korean else question.english)[0]
    assert (first.page, first.heading) == (expected.page, expected.heading)
    assert question.answer in first.text
