"""Measure the overhead of the replicated directory file system against a plain directory in the same run.

    python -m bench.directories [--rounds 5] [--only write] [--at /srv] [--json FILE]

Requires root. The directory is served without a second replica, so the result is the cost of FUSE and of the worker's
event loop. Network costs come on top of that. The two directories take turns in each round. The ratio is the median
over all rounds, and the absolute values are the best of any round.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from multiprocessing import get_context
from pathlib import Path
from statistics import median

from bench.failover import describe_host, format_table
from hasys.directories.fuse import mount

SERVER_SCRIPT = """
import os, sys
from hasys.directories.fs.shared_fuse_handler_state import NullReplicator
from hasys.directories.storage.file_access_by_id import DiskStore
from hasys.directories.fs.filesystem import FuseFileSystem
from hasys.directories.fs.tree import Tree
from hasys.directories.fuse.event_loop import EventLoop
from hasys.linux.priority import raise_priority
raise_priority()
loop = EventLoop()
disk = DiskStore(Tree(os.open(sys.argv[1], os.O_RDONLY | os.O_DIRECTORY)), loop)
file_system = FuseFileSystem(sys.argv[1], disk, NullReplicator(disk), loop, loop.stop)
print("mounted", flush=True)
loop.run()
"""
MIB = 1 << 20


def sequential_write_rate(directory: str, size: int, total: int, synced: bool = False) -> float:
    """Write ``total`` bytes to a new file in blocks of ``size`` and return the bytes per second."""
    data = os.urandom(size)
    Path(f"{directory}/file").unlink(missing_ok=True)
    fd = os.open(f"{directory}/file", os.O_CREAT | os.O_WRONLY)
    start = time.perf_counter()
    for _ in range(total // size):
        os.write(fd, data)
    if synced:
        os.fsync(fd)
    os.close(fd)  # FUSE empties its write-back cache here
    return total / (time.perf_counter() - start)


def scattered_write_rate(directory: str, count: int, synced: bool = False) -> float:
    """Write 4 KiB blocks at scattered offsets of an existing file and return the writes per second.

    With ``synced``, the time includes one fsync at the end. Otherwise the data may still be in a cache.
    """
    data, blocks = os.urandom(4096), 4096
    fd = os.open(f"{directory}/small", os.O_CREAT | os.O_WRONLY)
    os.truncate(fd, blocks * 4096)
    start = time.perf_counter()
    for number in range(count):
        os.pwrite(fd, data, number * 1543 % blocks * 4096)
    if synced:
        os.fsync(fd)
    elapsed = time.perf_counter() - start
    os.close(fd)
    return count / elapsed


def _write_and_sync(path: str, count: int) -> None:
    data = os.urandom(4096)
    fd = os.open(path, os.O_CREAT | os.O_WRONLY)
    for number in range(count):
        os.pwrite(fd, data, number * 4096)
        os.fdatasync(fd)
    os.close(fd)


def synced_write_rate(directory: str, writers: int, count: int) -> float:
    """Return the rate per second of 4 KiB writes that are each followed by fdatasync.

    Each of the ``writers`` processes writes to its own file.
    """
    context = get_context("fork")
    processes = [context.Process(target=_write_and_sync, args=(f"{directory}/log{n}", count)) for n in range(writers)]
    start = time.perf_counter()
    for process in processes:
        process.start()
    for process in processes:
        process.join()
    return writers * count / (time.perf_counter() - start)


def create_rate(directory: str, count: int) -> float:
    """Create ``count`` files of a few bytes each and return the files per second."""
    subdirectory = tempfile.mkdtemp(dir=directory)
    start = time.perf_counter()
    for number in range(count):
        fd = os.open(f"{subdirectory}/{number}", os.O_CREAT | os.O_EXCL | os.O_WRONLY)
        os.write(fd, b"some bytes")
        os.close(fd)
    return count / (time.perf_counter() - start)


def stat_rate(directory: str, count: int) -> float:
    """List and stat ``count`` files with a cold cache and return the files per second."""
    subdirectory = Path(tempfile.mkdtemp(dir=directory))
    for number in range(count):
        (subdirectory / str(number)).touch()
    Path("/proc/sys/vm/drop_caches").write_text("2")
    start = time.perf_counter()
    with os.scandir(subdirectory) as entries:
        for entry in entries:
            entry.stat()
    return count / (time.perf_counter() - start)


def read_rate(directory: str, total: int, cached: bool) -> float:
    """Read a file in 128 KiB blocks and return the bytes per second."""
    path = f"{directory}/read"
    if not os.path.exists(path):
        Path(path).write_bytes(os.urandom(total))
    fd = os.open(path, os.O_RDONLY)
    if not cached:
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)  # this mount only; the backing file stays cached
    start = time.perf_counter()
    while os.read(fd, 128 << 10):
        pass
    elapsed = time.perf_counter() - start
    os.close(fd)
    return total / elapsed


WORKLOADS: dict[str, tuple[str, Callable[[str], float]]] = {
    "write 128 KiB": ("MB/s", lambda d: sequential_write_rate(d, 128 << 10, 256 * MIB) / 1e6),
    "write 1 MiB": ("MB/s", lambda d: sequential_write_rate(d, MIB, 256 * MIB) / 1e6),
    "write 128 KiB, fsync": ("MB/s", lambda d: sequential_write_rate(d, 128 << 10, 256 * MIB, True) / 1e6),
    "write 4 KiB": ("/s", lambda d: scattered_write_rate(d, 20000)),
    "write 4 KiB, fdatasync": ("/s", lambda d: synced_write_rate(d, 1, 500)),
    "write 4 KiB, fdatasync, 4 writers": ("/s", lambda d: synced_write_rate(d, 4, 250)),
    "create": ("/s", lambda d: create_rate(d, 3000)),
    "list and stat": ("/s", lambda d: stat_rate(d, 5000)),
    "read": ("MB/s", lambda d: read_rate(d, 256 * MIB, False) / 1e6),
    "read again": ("MB/s", lambda d: read_rate(d, 256 * MIB, True) / 1e6),
}


@dataclass(frozen=True)
class WorkloadResult:
    """The result of one workload. The field names are keys of the JSON output."""

    load: str
    unit: str
    plain: float
    served: float
    ratio: float


def measure(workload: str, plain: str, served: str, rounds: int) -> WorkloadResult:
    """Run a workload alternately in both directories, so that background load affects both equally."""
    unit, run = WORKLOADS[workload]
    pairs = [(run(plain), run(served)) for _ in range(rounds)]
    ratio = median(served_rate / plain_rate for plain_rate, served_rate in pairs)
    return WorkloadResult(
        workload, unit, max(plain_rate for plain_rate, _ in pairs), max(served_rate for _, served_rate in pairs), ratio
    )


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", default="", help="loads whose name has this")
    parser.add_argument("--at", default=tempfile.gettempdir(), help="a directory on the disk to measure")
    parser.add_argument("--json", type=Path)
    args = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory(dir=args.at) as root:
        plain, served = f"{root}/plain", f"{root}/served"
        os.mkdir(plain)
        os.mkdir(served)
        server = subprocess.Popen([sys.executable, "-c", SERVER_SCRIPT, served], stdout=subprocess.PIPE)
        assert server.stdout is not None
        try:
            assert server.stdout.readline(), "it did not start"
            results = [measure(workload, plain, served, args.rounds) for workload in WORKLOADS if args.only in workload]
        finally:
            for path in mount.mount_points(served):
                mount.force_unmount(path)
            server.wait(10)
    print(describe_host())
    rows = [(r.load, r.unit, f"{r.plain:,.0f}", f"{r.served:,.0f}", f"{r.ratio:.2f}") for r in results]
    print(format_table(("load", "unit", "plain", "served", "ratio"), rows))
    if args.json:
        args.json.write_text(json.dumps([asdict(result) for result in results], indent=2))
    return 0


if __name__ == "__main__":
    sys.exit(main())
