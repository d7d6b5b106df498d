"""Test that large deleted files are closed in a thread, and that their space counts as available."""

import errno
import os
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.directories.fs import create_remove_rename, deleted_files
from hasys.directories.fs.tree import Tree


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT])
def test_change_without_space_waits_for_a_deleted_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    monkeypatch.setattr(deleted_files, "MIN_FREE_BYTES", 0)
    (tmp_path / "large").write_bytes(os.urandom(deleted_files.LARGE_FILE_BYTES))
    tree, has_failed = Tree(os.open(tmp_path, os.O_RDONLY)), threading.Event()
    deleted_files._thread.submit(has_failed.wait, 30)
    create_remove_rename.remove(tree, tree.root, b"large", *tree.lookup(tree.root, b"large"))
    os.close(tree.open(tree.root))

    def change() -> str:
        if deleted_files.last_pending_close():
            has_failed.set()
            raise OSError(code, "full")
        return "written"

    assert deleted_files.with_reclaimed_space(change) == "written"
    assert has_failed.is_set()
    still_full = Mock(side_effect=OSError(code, "full"))
    with pytest.raises(OSError, match="full"):
        deleted_files.with_reclaimed_space(still_full)
    assert still_full.call_count == 1
