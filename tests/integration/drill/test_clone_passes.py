"""Test that a later pass of a clone skips only the files that the clone really has."""

from __future__ import annotations

from pathlib import Path

import pytest

from hasys.drill import clone


def test_unchanged_file_returns_with_its_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clone, "_CTIME_MARGIN_NS", -(10**12))
    (tmp_path / "current/lib").mkdir(parents=True)
    (tmp_path / "current/lib/code").write_text("first")
    copy, cloned = clone.DirectoryClone(str(tmp_path)), tmp_path / clone.CLONE_SUBDIR / "current/lib/code"
    assert (copy.clone_changed_files(), copy.clone_changed_files()) == (1, 0)

    (tmp_path / "current").rename(tmp_path / "old")
    (tmp_path / "current/lib/code").mkdir(parents=True)
    copy.clone_changed_files()
    assert cloned.is_dir()

    (tmp_path / "current").rename(tmp_path / "new")
    (tmp_path / "old").rename(tmp_path / "current")
    copy.clone_changed_files()
    assert cloned.read_text() == "first"

    (tmp_path / "current/lib/code").write_text("second")
    assert (copy.clone_changed_files(), cloned.read_text()) == (1, "second")
