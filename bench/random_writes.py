"""Compare random writes in large files with those in a small file, in a replicated and in a plain directory.

    python -m bench.random_writes [--gigabytes 1000] [--latency 0.001] [--mode WriteBack] [--rounds 3]

Requires root. Two workers on this machine replicate sparse files of 300 MB, of a tenth of the given size and of that
size. Each directory has its own modelled disk, which serves one request at a time. Eight clients write pages of 16 KiB.

The measured writes go to pages that were allocated beforehand, as in a database, because filling a hole needs a journal
commit that the small file would soon stop paying for. These pages are spread evenly, and none of a large file is
written twice between two checkpoints. "First" is the rate in a file that was idle. The other rates follow a warm-up.
"""

import argparse
import os
import random
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import cycle, islice
from pathlib import Path
from statistics import median

from bench.failover import describe_host, format_table
from bench.replication import MODES
from hasys.directories.fs import syscalls
from hasys.directories.protocol.connected_replica_state import ReplicationLimits
from hasys.directories.protocol.intent_announcer import BUSY_REGION_MISSES, REGION_EXTENTS
from hasys.directories.protocol.sparse import PUNCH_HOLE
from hasys.directories.protocol.storage_interfaces import EXTENT_BYTES
from hasys.lab.shell import run
from tests.support.directories.environment import NEVER_DROPPED, create_environment
from tests.support.lab.faults.machines import AdjustableDisk

CLIENTS = 8
PAGE = os.urandom(16 << 10)
SMALL_FILE_BYTES = 300 * 10**6
WRITES_PER_SAMPLE = 400


def write_rate(path: Path, offsets: Sequence[int], synced: bool) -> float:
    """Write a page at each offset, and return the writes per second. ``synced`` adds an fdatasync to each."""

    def run_client(index: int) -> None:
        for offset in offsets[index::CLIENTS]:
            os.pwrite(file.fileno(), PAGE, offset)
            if synced:
                os.fdatasync(file.fileno())

    with path.open("r+b") as file, ThreadPoolExecutor(CLIENTS) as pool:
        started = time.monotonic()
        list(pool.map(run_client, range(CLIENTS)))
        rate = len(offsets) / (time.monotonic() - started)
        os.fsync(file.fileno())
    return rate


def warm_up_writes(size: int) -> int:
    """Return a number of writes after which all regions of a file are busy, even if their misses are halved once."""
    return 3 * BUSY_REGION_MISSES * -(-size // (REGION_EXTENTS * EXTENT_BYTES))


def allocate(paths: Sequence[Path], size: int, count: int) -> Iterator[int]:
    """Create sparse files with the same ``count`` random pages, and return an endless iterator of their offsets."""
    pages = range(0, size - len(PAGE), len(PAGE))
    offsets = random.Random(size).sample(pages, min(count, len(pages)))
    for path in paths:
        with path.open("wb") as file:
            file.truncate(size)
        write_rate(path, sorted(offsets), synced=False)
    return cycle(offsets)


def measure(
    directories: Sequence[Path], disks: Sequence[AdjustableDisk], sizes: Sequence[int], latency: float, rounds: int
) -> dict[str, list[list[float]]]:
    """Return the rates of each load, by round and size. ``directories`` are the replicated one and the plain one."""
    replicated, plain = directories
    measured = WRITES_PER_SAMPLE * (1 + 3 * rounds)
    offsets = {size: allocate([d / str(size) for d in directories], size, measured) for size in sizes}
    time.sleep(2 * ReplicationLimits().idle_delay)  # A file that is newer than the last checkpoint needs no records.

    def sample(directory: Path, synced: bool) -> list[float]:
        return [write_rate(directory / str(s), list(islice(offsets[s], WRITES_PER_SAMPLE)), synced) for s in sizes]

    for disk in disks:
        disk.set_speed(latency)
    rates = {"plain, synced": [sample(plain, True) for _ in range(rounds)]}
    rates["hasys, synced, first"] = [sample(replicated, True)]
    for size in reversed(sizes):
        warm_up(replicated / str(size), size)
    for _ in range(rounds):
        rates.setdefault("hasys, synced", []).append(sample(replicated, True))
        rates.setdefault("hasys, not synced", []).append(sample(replicated, False))
    return rates


def warm_up(path: Path, size: int) -> None:
    """Make a file busy. Punching a hole where there is one is logged like a write, but leaves no data to write back."""
    with path.open("r+b") as file:
        for offset in random.sample(range(0, size, len(PAGE)), warm_up_writes(size)):
            syscalls.allocate(file.fileno(), PUNCH_HOLE, offset, len(PAGE))


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=int, default=1000, help="the size of the largest file")
    parser.add_argument("--latency", type=float, default=0.001, help="the seconds that a disk takes for each request")
    parser.add_argument("--mode", choices=MODES, default="WriteThrough")
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args(arguments)
    sizes = SMALL_FILE_BYTES, args.gigabytes * 10**8, args.gigabytes * 10**9
    print(describe_host())
    with ExitStack() as stack:
        root, disks = Path(stack.enter_context(tempfile.TemporaryDirectory())), []
        images = root / "images"
        images.mkdir()
        run("mount", "-t", "tmpfs", "images", str(images))  # An adjustable disk needs its image on a separate mount.
        stack.callback(run, "umount", "--lazy", str(images))
        for name in ("n1", "n2", "plain"):
            disks.append(AdjustableDisk(root / name, images / name))
            stack.callback(disks[-1].unmount)
        write_back = ("data",) if args.mode == "WriteBack" else ()
        pair = stack.enter_context(create_environment(root, direct=True, write_back=write_back, **NEVER_DROPPED))
        pair.start()
        pair.wait_in_sync(*pair.nodes)
        generation = pair.store.replica_set.generation
        rates = measure((pair.nodes[0].path, root / "plain"), disks, sizes, args.latency, args.rounds)
        assert pair.store.replica_set.generation == generation, "the Standby did not stay in sync"
    rows = [
        (load, f"{size / 1e9:g} GB", f"{median(r[i] for r in runs):,.0f}", f"{median(r[i] / r[0] for r in runs):.2f}")
        for load, runs in rates.items()
        for i, size in enumerate(sizes)
    ]
    print(format_table(("load", "file", "writes/s", "to the small file"), rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
