"""Test that truncating or allocating a large range costs the event loop little, even if it fails."""

import os
import resource
from pathlib import Path

import pytest

from hasys.directories.fs.syscalls import allocate
from hasys.directories.protocol.sparse import PUNCH_HOLE
from tests.support.directories.environment import NEVER_DROPPED, Node, create_environment
from tests.support.directories.slow_disk import slow_primary
from tests.support.directories.worker_overrides import WITHOUT_TIMERS

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")

MIB, GIB = 1 << 20, 1 << 30
ZERO_RANGE = 16


def _loop_counter(node: Node, name: str) -> int:
    """Return an I/O counter of the thread that runs the event loop."""
    assert node.worker is not None
    lines = Path(f"/proc/{node.worker.pid}/task/{node.worker.pid}/io").read_text().splitlines()
    return int(dict(line.split(": ") for line in lines)[name])


def test_threads_read_the_bitmaps_of_freed_blocks(tmp_path: Path) -> None:
    size, kept = 4 * GIB, b"kept"
    bitmap_bytes = size // 4096 // 8
    with slow_primary(tmp_path) as rig:
        n1, n2 = rig.env.nodes
        n1.command_prefix = WITHOUT_TIMERS
        n2.create_disk(5000)
        rig.env.start()
        rig.env.wait_in_sync(n1, n2)
        with (n1.path / "image").open("w+b", buffering=0) as file:
            file.write(kept)
            for free in (lambda: allocate(file.fileno(), PUNCH_HOLE, 4096, size), lambda: file.truncate(4096)):
                allocate(file.fileno(), 0, 0, size)
                rig.empty_caches()
                os.utime(file.fileno())  # This reads the inode table.
                before = _loop_counter(n1, "read_bytes")
                free()
                assert _loop_counter(n1, "read_bytes") - before < bitmap_bytes / 2
                assert os.fstat(file.fileno()).st_blocks * 512 < MIB
        assert (n2.path / "image").read_bytes() == kept.ljust(4096, b"\0")


@pytest.mark.parametrize("write_back", [(), ("data",)])
def test_refused_sizes_leave_the_replicas_identical(tmp_path: Path, write_back: tuple[str, ...]) -> None:
    with create_environment(tmp_path, direct=True, write_back=write_back, **NEVER_DROPPED) as env:
        n1, n2 = env.nodes
        n1.create_disk(40)
        (n1.path / "image").write_bytes(data := os.urandom(4 * MIB))
        env.start()
        env.wait_in_sync(n1, n2)
        assert n1.worker is not None
        resource.prlimit(n1.worker.pid, resource.RLIMIT_DATA, (2 * GIB, 2 * GIB))  # A failure must spare the machine.
        generation, before = env.store.replica_set.generation, _loop_counter(n1, "rchar")
        with (n1.path / "image").open("r+b", buffering=0) as file:
            with pytest.raises(OSError, match="File too large"):
                file.truncate(1 << 62)
            for mode in (0, ZERO_RANGE):
                with pytest.raises(OSError, match="File too large"):
                    allocate(file.fileno(), mode, 0, 1 << 62)
            with pytest.raises(OSError, match="No space left"):
                allocate(file.fileno(), 0, 0, 100 * GIB)
            assert _loop_counter(n1, "rchar") - before < MIB, "the unchanged data was sent again"
            file.truncate(len(data))
            assert file.read() == data
            with pytest.raises(OSError, match="No space left"):
                allocate(file.fileno(), ZERO_RANGE, MIB, 100 * GIB)
            file.truncate(3 * MIB)
        env.assert_identical()
        assert env.store.replica_set.generation == generation
