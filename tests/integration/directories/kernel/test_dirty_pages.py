"""Test that the pages in the kernel's cache and the answers about a file agree, in both write modes."""

import errno
import mmap
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.directories.environment import NEVER_DROPPED, Environment, create_environment, wait_until

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
MIB = 1 << 20


@pytest.fixture(params=[(), ("data",)], ids=["WriteThrough", "WriteBack"])
def env(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Environment]:
    # An access to a mapping holds the GIL, which the proxies would need.
    with create_environment(tmp_path, write_back=request.param, direct=True, **NEVER_DROPPED) as env:
        env.nodes[0].create_disk(12)
        env.start()
        env.wait_in_sync(*env.nodes)
        yield env


def test_dirty_pages_are_no_hole(env: Environment) -> None:
    root = env.nodes[0].path
    with (root / "written").open("wb", buffering=0) as file:
        assert os.fstat(file.fileno()).st_blocks == len(env.nodes[0].state.write_back)
        file.write(b"x" * 8192)
        assert os.fstat(file.fileno()).st_blocks
        assert file.seek(0, os.SEEK_HOLE) == 8192
    with (root / "mapped").open("w+b", buffering=0) as file:
        file.truncate(64 * MIB)
        with mmap.mmap(file.fileno(), 0) as memory:
            memory[8 * MIB] = 1
            assert os.fstat(file.fileno()).st_blocks
            assert 4 * MIB < file.seek(0, os.SEEK_DATA) <= 8 * MIB
            # A dirty page on each side of one that is already on the disk.
            memory[8 * MIB + 8192] = 1
            os.fsync(file.fileno())
            memory[8 * MIB + 4096] = memory[8 * MIB + 12288] = 1
            assert 8 * MIB + 12288 < file.seek(8 * MIB, os.SEEK_HOLE) < 12 * MIB
            memory[-1] = 1
            assert file.seek(32 * MIB, os.SEEK_DATA) > 60 * MIB


@pytest.mark.parametrize("whence", [os.SEEK_DATA, os.SEEK_HOLE])
def test_seek_from_a_negative_offset_is_refused(env: Environment, whence: int) -> None:
    n1, n2 = env.nodes
    with (n1.path / "file").open("wb", buffering=0) as file:
        file.write(b"x" * 8192)
        with pytest.raises(OSError, match=os.strerror(errno.ENXIO)):
            file.seek(-1, whence)
        os.fsync(file.fileno())
    assert (n2.path / "file").read_bytes() == b"x" * 8192


def test_pages_that_a_full_disk_has_refused_are_not_shown(env: Environment) -> None:
    n1, n2 = env.nodes
    with (n1.path / "file").open("w+b", buffering=0) as file:
        file.truncate(16 * MIB)
        with mmap.mmap(file.fileno(), 0) as memory:
            memory[:] = b"x" * len(memory)
            with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
                os.fsync(file.fileno())

            def is_same() -> bool:
                return os.pread(file.fileno(), 16 * MIB, 0) == (n2.path / "file").read_bytes()

            wait_until(is_same, "the Active shows what a failover would leave")
