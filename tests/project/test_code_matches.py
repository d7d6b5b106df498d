"""Check that no code decides anything from the translation codes of a message.

To the type checker, a message is a plain string. Its code and arguments are therefore out of reach without one of the
expressions that this check looks for.
"""

import re
from pathlib import Path

import pytest

import hasys

PACKAGE = Path(hasys.__file__).parent
READER = re.compile(r'CodedText|iter_coded_messages|\.pieces\b|(?:get|has)attr\([^,]+,\s*"(?:code|arguments|pieces)"')
MACHINERY = ("model/coded_messages.py", "util/i18n.py", "api/schema/redaction.py")
"""The modules that build a message, translate it, and hide the parts that its reader may not see."""


def test_only_the_machinery_reads_the_codes_of_a_message() -> None:
    paths = (path for path in PACKAGE.rglob("*.py") if READER.search(path.read_text("utf-8")))
    readers = {path.relative_to(PACKAGE).as_posix() for path in paths}
    assert readers == set(MACHINERY), "use a typed value: see 'Decisions and wording' in the development guide"


@pytest.mark.parametrize(
    ("source", "is_reader"),
    [
        ("from hasys.model.coded_messages import iter_coded_messages as parts", True),
        ("isinstance(text, coded_messages.CodedText)", True),
        ('getattr(text, "code", "") == "node.lost"', True),
        ('msg("node.lost", "{node} is lost", node=node)', False),
    ],
)
def test_search_finds_a_reader(source: str, is_reader: bool) -> None:
    assert bool(READER.search(source)) == is_reader
