"""Measure the memory of the Active's worker while ``find`` reads the status of every file and directory.

    python -m bench.worker_memory [--objects 300000] [--walks 1] [--exported] [--unlimited] [--image FILE]

Requires root. A quarter of the objects are directories. The tree has ten parts of ``--objects`` each. It is in an ext4
image in /dev/shm, which needs about 2.5 kB of memory for each object with its caches.
The baseline is the idle worker.

A kernel that reclaims memory also makes the worker forget objects. "Reclaimed" is an upper bound for these: the number
of cache entries that reclaim has scanned on the whole machine. ``--unlimited`` adds a worker without its own limit.
"""

import argparse
import ctypes
import mmap
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from bench.failover import describe_host, format_table
from tests.support.directories.environment import Node, create_environment
from tests.support.directories.worker_overrides import override_prefix

_IN_NAMESPACE_ENV = "HASYS_BENCH_INSIDE"
_PARTS, _UNLIMITED_PARTS = 10, 4
_READ_AHEAD_BYTES = 128 << 10


def _mount_tree(image: Path, path: Path, objects: int) -> None:
    """Mount the image, and create it first if necessary. A journal would only slow that down."""
    is_new, inodes = not image.exists(), (_PARTS + 2) * objects + 100_000
    if is_new:
        options = "-q", "-b", "1024", "-N", str(inodes), "-O", "^has_journal,^metadata_csum,^resize_inode,uninit_bg"
        subprocess.run(["mkfs.ext4", *options, image, f"{2 * inodes}k"], check=True, stdout=subprocess.DEVNULL)
    subprocess.run(["mount", "-o", "loop,noatime,noinit_itable", image, path], check=True)
    shutil.rmtree(path / ".hasys", ignore_errors=True)
    for part in range(_PARTS if is_new else 0):
        create_objects(f"{path}/{part}", objects)
    subprocess.run(["sync", "--file-system", path], check=True)
    used = os.statvfs(path).f_files - os.statvfs(path).f_ffree
    assert _PARTS * objects <= used < (_PARTS + 1) * objects + 100, f"{image} has {used} objects"


def _lock_metadata(image: Path, path: Path) -> mmap.mmap:
    """Keep the used blocks cached until the result is closed. An uncached walk takes several times as long."""
    device = subprocess.check_output(["findmnt", "--noheadings", "--output=SOURCE", path], text=True).strip()
    libc, end = ctypes.CDLL(None, use_errno=True), 0
    with open(device, "rb") as blocks, image.open("rb", buffering=0) as file:
        mapping = mmap.mmap(blocks.fileno(), image.stat().st_size, access=mmap.ACCESS_COPY)
        mapping.madvise(mmap.MADV_RANDOM)  # Page faults would create large folios, which ext4 searches linearly.
        address = ctypes.addressof(ctypes.c_char.from_buffer(mapping))
        libc.mprotect(ctypes.c_void_p(address), ctypes.c_size_t(len(mapping)), mmap.PROT_READ)  # Or mlock would copy.
        with suppress(OSError):  # There is no data after the last hole.
            while end < len(mapping):
                start = file.seek(end, os.SEEK_DATA)
                end = file.seek(start, os.SEEK_HOLE)
                for offset in range(start, end, _READ_AHEAD_BYTES):
                    os.posix_fadvise(blocks.fileno(), offset, _READ_AHEAD_BYTES, os.POSIX_FADV_WILLNEED)
                failed = libc.mlock(ctypes.c_void_p(address + start), ctypes.c_size_t(end - start))
                assert not failed, f"mlock: {os.strerror(ctypes.get_errno())}"
    return mapping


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


def measure(
    base: Path, image: Path, objects: int, walks: int, exported: bool, unlimited: bool
) -> Iterator[tuple[str, ...]]:
    """Yield a row for each size and walk."""
    with create_environment(base, 1, directories={"data": {"exported": exported}}) as env, ExitStack() as stack:
        (node,) = env.nodes
        _mount_tree(image, node.path, objects)
        stack.enter_context(_lock_metadata(image, node.path))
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
    parser.add_argument("--image", type=Path, help="keep the tree in this file, and use it again if it exists")
    args = parser.parse_args()
    if _IN_NAMESPACE_ENV not in os.environ:
        argv = ["unshare", "--mount", sys.executable, "-m", "bench.worker_memory", *sys.argv[1:]]
        os.execvpe(argv[0], argv, {**os.environ, _IN_NAMESPACE_ENV: "1", "HASYS_DIRECTORY_TIMEOUT": "180"})
    with tempfile.TemporaryDirectory() as base, tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        image = args.image or Path(memory, "tree.ext4")
        rows = list(measure(Path(base), image, args.objects, args.walks, args.exported, args.unlimited))
    print(describe_host())
    print(format_table(("limit", "objects", "peak memory", "to idle", "reclaimed", "elapsed"), rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
