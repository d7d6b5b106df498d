"""Measure the memory of the Active's worker while ``find`` reads the status of every file and directory.

    python -m bench.worker_memory [--objects 300000] [--walks 1] [--exported] [--unlimited]

Requires root. A quarter of the objects are directories. The tree has ten parts of ``--objects`` each. It is in an ext4
image in /dev/shm, which needs about 600 bytes for each object. The baseline is the idle worker.

A kernel that reclaims memory also makes the worker forget objects. "Reclaimed" is an upper bound for these: the number
of cache entries that reclaim has scanned on the whole machine. ``--unlimited`` adds a worker without its own limit.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.failover import describe_host, format_table
from tests.support.directories.environment import Node, create_environment
from tests.support.directories.worker_overrides import override_prefix

_IN_NAMESPACE_ENV = "HASYS_BENCH_INSIDE"
_PARTS, _UNLIMITED_PARTS = 10, 4


def _mount_image(path: Path, inodes: int) -> None:
    """Mount a new file system that lasts until it is unmounted. A journal would only slow down the preparation."""
    with tempfile.NamedTemporaryFile(dir="/dev/shm") as image:
        image.truncate(inodes * 2048)
        options = "-q", "-b", "1024", "-N", str(inodes), "-O", "^has_journal,^metadata_csum,^resize_inode,uninit_bg"
        subprocess.run(["mkfs.ext4", *options, image.name], check=True)
        subprocess.run(["mount", "-o", "loop,noatime,noinit_itable", image.name, path], check=True)


def create_objects(root: str, count: int) -> None:
    """Create directories with three empty files each."""
    for first in range(0, count // 4, 1000):
        os.makedirs(f"{root}/{first}")
        parent = os.open(f"{root}/{first}", os.O_PATH)
        for number in range(first, min(first + 1000, count // 4)):
            os.mkdir(f"directory-{number}", dir_fd=parent)
            for name in ("index.html", "picture.jpeg", "description.txt"):
                os.mknod(f"directory-{number}/{name}", dir_fd=parent)
        os.close(parent)


def peak_megabytes(pid: int) -> float:
    """Return the largest resident set that a process has had."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024 / 1e6


def _scanned_by_reclaim() -> int:
    return int(Path("/proc/vmstat").read_text().partition("slabs_scanned")[2].split()[0])


def _walk(node: Node, label: str, objects: int, walks: Sequence[range]) -> Iterator[tuple[str, ...]]:
    """Yield a row after each range of parts. One ``find`` for each part keeps the worker busy."""
    assert node.worker is not None
    idle, scanned, start = peak_megabytes(node.worker.pid), _scanned_by_reclaim(), time.monotonic()
    for parts in walks:
        finds = [subprocess.Popen(["find", f"{node.path}/{part}", "-size", "+1G"]) for part in parts]
        assert [find.wait() for find in finds] == [0] * len(parts), "find has failed"
        peak, reclaimed = peak_megabytes(node.worker.pid), _scanned_by_reclaim() - scanned
        memory = f"{peak:.0f} MB", f"{peak / idle:.1f}"
        row = label, f"{parts.stop * objects:,}", *memory, f"{reclaimed:,}", f"{time.monotonic() - start:.0f} s"
        print(*row, sep="; ", file=sys.stderr)
        yield row


def measure(base: Path, objects: int, walks: int, exported: bool, unlimited: bool) -> Iterator[tuple[str, ...]]:
    """Yield a row for each size and walk."""
    with create_environment(base, 1, directories={"data": {"exported": exported}}) as env:
        (node,) = env.nodes
        _mount_image(node.path, (_PARTS + 2) * objects + 100_000)
        for part in range(_PARTS):
            create_objects(f"{node.path}/{part}", objects)
        env.start()
        yield from _walk(node, "on", objects, (range(0), range(1), range(1, _PARTS), *[range(_PARTS)] * (walks - 1)))
        if unlimited:
            node.stop()
            node.command_prefix = override_prefix({"fs.inode_cache_limiter.MAX_CACHED_NODES": "1 << 40"})
            node.start()
            node.promote()
            yield from _walk(node, "off", objects, (range(_UNLIMITED_PARTS),))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--objects", type=int, default=300_000)
    parser.add_argument("--walks", type=int, default=1, help="over the whole tree")
    parser.add_argument("--exported", action="store_true", help="as with an NFS share")
    parser.add_argument("--unlimited", action="store_true", help="also walk four parts without the limit")
    args = parser.parse_args()
    if _IN_NAMESPACE_ENV not in os.environ:
        argv = ["unshare", "--mount", sys.executable, "-m", "bench.worker_memory", *sys.argv[1:]]
        os.execvpe(argv[0], argv, {**os.environ, _IN_NAMESPACE_ENV: "1", "HASYS_DIRECTORY_TIMEOUT": "180"})
    with tempfile.TemporaryDirectory() as base:
        rows = list(measure(Path(base), args.objects, args.walks, args.exported, args.unlimited))
    print(describe_host())
    print(format_table(("limit", "objects", "peak memory", "to idle", "reclaimed", "elapsed"), rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
