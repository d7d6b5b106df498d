"""Test that prefetching leaves no trace."""

import fcntl
import os
from pathlib import Path

from hasys.directories.fs import prefetch


def test_probing_and_reading_pages_keep_the_access_time(tmp_path: Path) -> None:
    with (tmp_path / "file").open("w+b", buffering=0) as file:
        file.write(b"data")
        os.utime(file.fileno(), (1, 2))
        assert prefetch.are_pages_cached(file.fileno(), (1,))
        prefetch.read_pages((1,), file.fileno())
        assert os.fstat(file.fileno()).st_atime == 1
        assert not fcntl.fcntl(file, fcntl.F_GETFL) & os.O_NOATIME
