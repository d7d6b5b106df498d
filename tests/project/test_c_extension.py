"""Check that the C extension is current, and runs on Python 3.11 whichever Python compiled it (``abi3``)."""

import re
import runpy
from types import SimpleNamespace

import pytest

from hasys.directories import native
from hasys.directories.native.sources import compute_checksum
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


def test_extension_was_built_from_these_sources() -> None:
    assert not native.extension or vars(native.extension).get("SOURCE_CHECKSUM") == compute_checksum(), "run make setup"


def test_extension_has_a_name_that_every_python_loads() -> None:
    assert not native.extension or native.extension.__file__.endswith("/_native.abi3.so")


def test_stale_extension_is_not_used(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.delenv("HASYS_FASTPATH", raising=False)
    monkeypatch.setattr(native, "_native", SimpleNamespace(SOURCE_CHECKSUM=compute_checksum() ^ 1), raising=False)
    assert "make setup" in runpy.run_path(native.__file__)["DISABLED_REASON"]
    assert "make setup" in capsys.readouterr().err
