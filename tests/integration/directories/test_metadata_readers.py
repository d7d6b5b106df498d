"""Test the native threads that prefetch metadata."""

import os
import select
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hasys.directories import native

pytestmark = pytest.mark.skipif(bool(native.DISABLED_REASON), reason=native.DISABLED_REASON)


@pytest.fixture
def root(tmp_path: Path) -> Iterator[int]:
    (tmp_path / "sub").mkdir()
    (tmp_path / "link").symlink_to("sub")
    os.mkfifo(tmp_path / "sub/pipe")
    fd = os.open(tmp_path, os.O_RDONLY)
    yield fd
    os.close(fd)


def test_every_read_is_reported_once_and_leaves_no_descriptor(root: int) -> None:
    before = set(os.listdir("/proc/self/fd"))
    paths = (b"", b"sub", b"sub/pipe", b"link", b"link/pipe", b"absent", b"..", b"n" * 300) * 20
    done: list[bool] = []
    with closing(native.extension.MetadataReaders()) as readers, select.epoll() as events:
        events.register(readers.fd, select.EPOLLIN | select.EPOLLET)
        for path in paths:
            assert readers.read_entry(root, path, done.append)
            assert readers.read_xattrs(root, path, done.append)
            assert readers.read_listing(root, path, done.append, 0, 1 << 20, 1 << 20)
        assert not done
        while len(done) < 3 * len(paths):
            assert events.poll(60)
            readers.ready(0)
    assert len(done) == 3 * len(paths)
    assert set(os.listdir("/proc/self/fd")) <= before


def test_listing_follows_no_link_and_keeps_the_position_of_the_caller(tmp_path: Path, root: int) -> None:
    os.utime(tmp_path / "sub", (1, 2))
    with closing(native.extension.MetadataReaders()) as readers:
        for path in (b"", b"link", b"link/."):
            assert readers.read_listing(root, path, print, 0, 4096, 10)
    assert (tmp_path / "sub").stat().st_atime == 1
    assert os.lseek(root, 0, os.SEEK_CUR) == 0


def test_impossible_read_is_left_to_python(root: int) -> None:
    with closing(native.extension.MetadataReaders()) as readers:
        assert not readers.read_entry(-1, b"sub", print)
        assert not readers.read_entry(root, b"sub/" * 1024, print)
    assert not readers.read_entry(root, b"sub", print)
