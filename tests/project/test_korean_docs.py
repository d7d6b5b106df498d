"""Check that the Korean pages of the manual agree with their English sources and with the message catalog."""

import re
import textwrap
from pathlib import Path

import pytest

from tests import ROOT

DOCS = ROOT / "docs"
KOREAN_PAGES = sorted((DOCS / "ko").glob("*.md"))
TRANSLATIONS = [page for page in KOREAN_PAGES if page.name != "README.md"]
"""The pages that have an English source. The Korean table of contents has none."""
FENCED_BLOCK = re.compile(r"^ *```([^\n]*)\n(.*?)^ *```$", re.M | re.S)
COMMAND = re.compile(r"^[\w-]+[#$] (?:.*\\\n)*.*", re.M)
"""Matches a command with its prompt and its continuation lines."""
PAGE_LINK = re.compile(r"\]\(\.\./([^)#]+\.md)(?:#[^)]*)?\)(\(영문\))?")
"""Matches a link to an English page. The groups are the path below ``docs`` and the mark "(in English)"."""


def _source(translation: Path) -> Path:
    return DOCS / "guides" / translation.name


def _commands_and_files(page: Path) -> list[str]:
    """Return the commands and files of a page in order. Output and diagrams are omitted because they are translated."""
    found = []
    for info, indented in FENCED_BLOCK.findall(page.read_text("utf-8")):
        body = textwrap.dedent(indented)
        if info == "console":
            found += COMMAND.findall(body)
        elif info != "text":
            found.append(f"{info}\n{body}")
    return found


def _quoted_messages(page: Path, column: int) -> list[str]:
    """Return the code spans in one column of the table rows that begin with a code span."""
    without_options = re.sub(r"(?m)^\| (Option|Setting|옵션|설정) \|.*(\n\|.*)+", "", page.read_text("utf-8"))
    rows = re.findall(r"^\| (`.*) \|$", without_options, re.M)
    return [message for row in rows for message in re.findall(r"`([^`]+)`", row.split(" | ")[column])]


@pytest.mark.parametrize("page", TRANSLATIONS, ids=lambda page: page.name)
def test_commands_and_files_match_english_page(page: Path) -> None:
    assert _commands_and_files(page) == _commands_and_files(_source(page))


@pytest.mark.parametrize("page", sorted((DOCS / "guides").glob("*.md")), ids=lambda page: page.name)
def test_every_task_page_is_translated_with_all_its_sections(page: Path) -> None:
    english, korean = (FENCED_BLOCK.sub("", path.read_text("utf-8")) for path in (page, DOCS / "ko" / page.name))
    assert re.findall(r"^#+ ", korean, re.M) == re.findall(r"^#+ ", english, re.M)


def test_commands_are_recognized() -> None:
    """Some guides to the web manager have no commands, so the comparison above cannot require any."""
    assert len(_commands_and_files(DOCS / "guides/install.md")) > 5


@pytest.mark.parametrize("name", ["service-down.md", "not-redundant.md", "networks.md", "disaster-recovery.md"])
def test_message_tables_match_english_page_and_catalog(name: str) -> None:
    page = DOCS / "ko" / name
    english = _quoted_messages(_source(page), 0)
    assert english
    assert _quoted_messages(page, 1) == english

    catalog = (ROOT / "hasys/locale/ko.po").read_text("utf-8")
    example_values = r"\b(?:n1|n2|w|eth0|replica)\b|\d+m?|\.\.\."
    # Messages of the operating system are not translated, so they are the same in both columns.
    korean = [message for message in _quoted_messages(page, 0) if message not in english]
    fixed_parts = [part.strip(" :") for message in korean for part in re.split(example_values, message)]
    assert [part for part in fixed_parts if part not in catalog] == []


@pytest.mark.parametrize("page", KOREAN_PAGES, ids=lambda page: page.name)
def test_links_to_english_pages_are_marked_and_have_no_translation(page: Path) -> None:
    links = PAGE_LINK.findall(page.read_text("utf-8"))
    assert [target for target, mark in links if not mark] == []
    translated = {_source(other) for other in TRANSLATIONS if other != page}
    assert [target for target, _ in links if DOCS / target in translated] == []
