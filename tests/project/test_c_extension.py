"""Check that the C extension is current, and has a name that later versions of Python load too (``abi3``)."""

import runpy
from types import SimpleNamespace

import pytest

from hasys.directories import native
from hasys.directories.native.sources import compute_checksum


def test_extension_was_built_from_these_sources() -> None:
    assert not native.extension or vars(native.extension).get("SOURCE_CHECKSUM") == compute_checksum(), "run make setup"


def test_extension_has_a_name_that_every_python_loads() -> None:
    assert not native.extension or native.extension.__file__.endswith("/_native.abi3.so")


def test_stale_extension_is_not_used(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.delenv("HASYS_FASTPATH", raising=False)
    monkeypatch.setattr(native, "_native", SimpleNamespace(SOURCE_CHECKSUM=compute_checksum() ^ 1), raising=False)
    assert "make setup" in runpy.run_path(native.__file__)["DISABLED_REASON"]
    assert "make setup" in capsys.readouterr().err
