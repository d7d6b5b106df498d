"""Test the log directory on a full disk."""

from pathlib import Path

import pytest

from hasys.store.log.file_operations import LogDirectory, replace_atomically
from tests.support.full_disk import limit_file_size


def test_partial_write_raises_and_is_never_taken_as_complete(tmp_path: Path) -> None:
    disk = LogDirectory(tmp_path / "data")
    replace_atomically(disk, "marks", bytes(16))
    with limit_file_size(10):
        with pytest.raises(OSError, match="No space left"):
            disk.overwrite("marks", 4, b"x" * 12)
        with pytest.raises(OSError, match="File too large"):
            replace_atomically(disk, "marks", b"y" * 16)
    disk.close()
    assert (tmp_path / "data" / "marks").read_bytes() == bytes(4) + b"x" * 6 + bytes(6)
