"""Tests for atomic file replacement and for reading settings files."""

from __future__ import annotations

import stat
from pathlib import Path

import pytest

from hasys.util.files import read_text, replace_file, replace_files
from tests.support.full_disk import limit_file_size


def test_replace_file_sets_content_and_mode(tmp_path: Path) -> None:
    path = tmp_path / "state"
    replace_file(path, b"old", 0o644)
    replace_file(path, b"new")
    assert (path.read_bytes(), stat.S_IMODE(path.stat().st_mode)) == (b"new", 0o600)
    assert [p.name for p in tmp_path.iterdir()] == ["state"]


def test_replace_files_changes_nothing_when_one_file_does_not_fit(tmp_path: Path) -> None:
    paths = [tmp_path / name for name in ("key", "certificate")]
    replace_files(dict.fromkeys(paths, (b"old", 0o600)))
    with limit_file_size(8), pytest.raises(OSError, match="File too large"):
        replace_files({paths[0]: (b"new", 0o600), paths[1]: (b"new and long", 0o600)})
    assert [path.read_bytes() for path in paths] == [b"old", b"old"]
    assert len(list(tmp_path.iterdir())) == 2


def test_symlink_at_temporary_path_is_not_followed(tmp_path: Path) -> None:
    victim = tmp_path / "victim"
    victim.write_text("precious")
    (tmp_path / ".state.new").symlink_to(victim)
    replace_file(tmp_path / "state", b"x")
    assert victim.read_text() == "precious"


def test_read_text_ignores_byte_order_mark(tmp_path: Path) -> None:
    (tmp_path / "node.yaml").write_bytes("cluster: demo\r\n".encode("utf-8-sig"))
    assert read_text(tmp_path / "node.yaml") == "cluster: demo\n"
