"""Measure uncached requests on a slow disk, and how much they delay another client, against a plain directory.

    python -m bench.lookups [--directories 1500] [--latency 0.005] [--stalls] [--write-back]

Requires root. Two workers replicate a directory. The Active's disk is a model that answers any number of requests in
parallel after a fixed latency, and also holds the plain directory. In each workload, 16 clients use objects that are
not cached, while another client overwrites and syncs one block. The run is repeated with ten times the directories.
``--stalls`` instead measures single large operations, and the longest write of a client that does not sync.
"""

import argparse
import multiprocessing
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NamedTuple

from bench.failover import describe_host, format_table
from hasys.directories.fs.syscalls import allocate
from tests.support.directories.slow_disk import SlowPrimary, slow_primary
from tests.support.volatile_disk import VolatileDisk

CLIENTS, SECONDS, MIB = 16, 2.0, 1 << 20
_IN_NAMESPACE_ENV = "HASYS_BENCH_INSIDE"
_PUNCH_HOLE = 3


def _overwrite(path: str | Path) -> None:
    with open(path, "r+b", buffering=0) as file:
        file.write(b"changed")


def _allocate(path: Path, mode: int, length: int) -> None:
    with path.open("ab") as file:
        allocate(file.fileno(), mode, 0, length)


def _change_after_unlink(path: Path) -> None:
    with path.open("rb") as file:
        path.unlink()
        os.fchmod(file.fileno(), 0o600)


WORKLOADS: dict[str, Callable[[str], object]] = {
    "stat": lambda directory: os.stat(f"{directory}/file"),
    "list": os.listdir,
    "read an xattr": lambda directory: os.getxattr(f"{directory}/file", "user.note"),
    "write part of a page": lambda directory: _overwrite(f"{directory}/file"),
}
OPERATIONS: dict[str, Callable[[Path], object]] = {
    "nothing": lambda _: None,
    "unlink 4 GiB": lambda root: os.unlink(root / "unlinked"),
    "truncate 4 GiB": lambda root: os.truncate(root / "truncated", 0),
    "punch 4 GiB": lambda root: _allocate(root / "punched", _PUNCH_HOLE, 4096 * MIB),
    "fallocate 4 GiB": lambda root: _allocate(root / "allocated", 0, 4096 * MIB),
    "change a file whose known link is gone": lambda root: _change_after_unlink(root / "link"),
    "rename the tree": lambda root: os.rename(root / "tree", root / "moved"),
    "rm -r": lambda root: shutil.rmtree(root / "moved"),
}


class Result(NamedTuple):
    """The duration of a workload, and what the other client saw meanwhile."""

    seconds: float
    writes_per_second: float
    longest_write: float


def _write_until_told(path: Path, synced: bool, parent: Connection) -> None:
    fd, durations = os.open(path, os.O_WRONLY | os.O_CREAT), []
    os.pwrite(fd, bytes(4096), 0)
    os.fsync(fd)
    parent.send(None)
    began = time.monotonic()
    while not durations or not parent.poll(0 if synced else 0.001):
        start = time.monotonic()
        os.pwrite(fd, bytes(4096), 0)
        os.fdatasync(fd) if synced else os.close(os.dup(fd))  # A close empties the cache of write-back mode.
        durations.append(time.monotonic() - start)
    parent.send((len(durations) / (time.monotonic() - began), max(durations)))


def beside_writer(root: Path, work: Callable[[], object], synced: bool) -> Result:
    """Run ``work`` while another process writes to the same directory."""
    ours, theirs = multiprocessing.Pipe()
    writer = multiprocessing.get_context("fork").Process(
        target=_write_until_told, args=(root / "log", synced, theirs), daemon=True
    )
    writer.start()
    theirs.close()
    ours.recv()
    start = time.monotonic()
    work()
    seconds = time.monotonic() - start
    time.sleep(0 if synced else 0.5)  # A deleted file is freed after the call has returned.
    ours.send(None)
    result = Result(seconds, *ours.recv())
    writer.join()
    return result


def _run_clients(action: Callable[[str], object], directories: Sequence[str], done: list[object]) -> None:
    remaining, deadline = iter(directories), time.monotonic() + SECONDS

    def client(_: int) -> None:
        while time.monotonic() < deadline and (directory := next(remaining, None)):
            done.append(action(directory))

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(client, range(CLIENTS)))


@contextmanager
def prepared(count: int, write_back: bool) -> Iterator[tuple[SlowPrimary, tuple[Path, Path]]]:
    """Yield the environment, a plain directory and a replicated one. Both have ``count`` directories with one file."""
    with (
        tempfile.TemporaryDirectory() as base,
        slow_primary(Path(base), 1 << 20, direct=True, write_back=("data",) if write_back else ()) as rig,
    ):
        roots = rig.disk.path / "plain", rig.env.nodes[0].path
        VolatileDisk(rig.env.nodes[1].path, Path(base, "n2.ext4"))  # Its syncs do not wait for this machine's disk.
        for root in roots:
            for number in range(count):
                file = root / f"tree/{number}/file"
                file.parent.mkdir(parents=True)
                file.write_bytes(b"x" * 100)
                os.setxattr(file, "user.note", b"%200d" % number)  # This is too long to be stored in the inode.
            os.link(root / "tree" / os.listdir(root / "tree")[count // 2] / "file", root / "link")
        rig.env.start()
        rig.env.wait_in_sync(*rig.env.nodes)
        yield rig, roots


def _make_cold(rig: SlowPrimary, latency: float) -> None:
    rig.disk.set_speed()
    rig.empty_caches()
    rig.disk.set_speed(latency)


def measure_workloads(count: int, latency: float, write_back: bool) -> Iterator[tuple[str, ...]]:
    """Yield a row for each workload. Each has its own share of the directories, which the mount has not seen yet."""
    with prepared(count, write_back) as (rig, roots):
        rig.drop_pages()
        for index, (name, action) in enumerate(WORKLOADS.items()):
            _make_cold(rig, latency)
            rates, others = [], []
            for root in roots:
                done: list[object] = []
                directories = [f"{root}/tree/{number}" for number in range(index, count, len(WORKLOADS))]
                alone = beside_writer(root, partial(time.sleep, 0.5), synced=True)
                result = beside_writer(root, partial(_run_clients, action, directories, done), synced=True)
                rates.append(len(done) / result.seconds)
                others.append(f"{result.writes_per_second / alone.writes_per_second:.2f}")
            yield (f"{count:,}", name, *(f"{rate:,.0f}" for rate in rates), f"{rates[1] / rates[0]:.2f}", *others)


def measure_stalls(latency: float, write_back: bool) -> Iterator[tuple[str, ...]]:
    """Yield a row for each large operation."""
    with prepared(300, write_back) as (rig, roots):
        for root in roots:
            for name in ("unlinked", "truncated", "punched"):
                _allocate(root / name, 0, 4096 * MIB)
        for name, operation in OPERATIONS.items():
            _make_cold(rig, latency)
            results = [beside_writer(root, partial(operation, root), synced=False) for root in roots]
            seconds = [result.seconds for result in results] + [result.longest_write for result in results]
            yield (name, *(f"{value * 1000:,.0f} ms" for value in seconds))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--directories", type=int, default=1500)
    parser.add_argument("--latency", type=float, default=0.005, help="of the disk, in seconds")
    parser.add_argument("--stalls", action="store_true", help="single large operations")
    parser.add_argument("--write-back", action="store_true")
    args = parser.parse_args()
    if _IN_NAMESPACE_ENV not in os.environ:
        argv = ["unshare", "--mount", sys.executable, "-m", "bench.lookups", *sys.argv[1:]]
        os.execvpe(argv[0], argv, {**os.environ, _IN_NAMESPACE_ENV: "1", "HASYS_DIRECTORY_TIMEOUT": "180"})
    print(describe_host(), flush=True)
    if args.stalls:
        rows = list(measure_stalls(args.latency, args.write_back))
        print(format_table(("operation", "plain", "hasys", "longest write, plain", "longest write, hasys"), rows))
    else:
        counts = args.directories, 10 * args.directories
        rows = [row for count in counts for row in measure_workloads(count, args.latency, args.write_back)]
        header = ("directories", "load", "plain /s", "hasys /s", "ratio", "writer keeps, plain", "writer keeps, hasys")
        print(format_table(header, rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
