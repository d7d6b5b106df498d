"""Check that the C extension runs on Python 3.11 whichever Python compiled it, as its ``abi3`` tag promises."""

from __future__ import annotations

import re

import pytest

from tests import ROOT

HEADER_DEPENDENT_CODE = {
    # The headers of Python 3.13 and later link these formats to functions that reject them in earlier versions.
    "a format with a length": r'"[^"\n]*[syzuU]#[^"\n]*"',
    # In the headers of Python 3.12 and early 3.13, these macros omit the reference that Python 3.11 needs.
    "a macro that returns a constant": r"\bPy_RETURN_[A-Z]+",
}


@pytest.mark.parametrize("kind", HEADER_DEPENDENT_CODE)
def test_source_does_not_depend_on_the_version_of_the_headers(kind: str) -> None:
    sources = sorted((ROOT / "hasys/directories/native").glob("*.[ch]"))
    assert sources
    found = {path.name: re.findall(HEADER_DEPENDENT_CODE[kind], path.read_text("utf-8")) for path in sources}
    assert {name: matches for name, matches in found.items() if matches} == {}
