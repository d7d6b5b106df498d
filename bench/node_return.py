"""Measure what the return of a node costs after the same change to a small and to a large data set.

    python -m bench.node_return pages [--sizes 200 2000] [--changes 2000] [--write-size 16384]
    python -m bench.node_return files [--sizes 10000 1000000] [--changes 1000] [--together 1000]

Requires root. Two workers run on this machine, each with its own ext4 image. ``pages`` writes at random offsets of one
file, whose sizes are in MB. ``files`` writes, creates, removes and renames files in equal shares among empty files.

The Standby and the Active each leave once by a clean stop and once by a power loss. The changes are made while the node
is away, and a twentieth as many just before it leaves. It returns with a cold cache. The start of its worker, which
includes the scan for offline changes, is timed separately from the resync.
"""

import argparse
import os
import random
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from bench.failover import describe_host
from bench.resync import (
    DISK_BYTES_PER_FILE,
    compare_replicas,
    cpu_seconds,
    create_disk,
    drop_caches,
    file_path,
    restore_disk,
)
from hasys.directories.fs.tree import ID_XATTR, METADATA_NAME, Tree
from hasys.directories.protocol.connected_replica_state import ReplicationLimits
from hasys.directories.protocol.object_ids import preexisting_id
from hasys.directories.storage import standby_read_only_mount
from hasys.directories.storage.incarnation import birth_time
from hasys.directories.worker.primary_role import MAX_REDIAL_SECONDS
from tests.support.directories import environment
from tests.support.directories.environment import Environment, Node
from tests.support.directories.traffic import connection_bytes, disk_read_bytes
from tests.support.volatile_disk import shut_down

OUTAGES = ("Standby, reboot", "Standby, power loss", "Active, reboot", "Active, power loss")


@dataclass(frozen=True, slots=True)
class Cost:
    """What one return has cost. The CPU time is that of both workers, and the reads are the returning node's."""

    start_seconds: float
    resync_seconds: float
    cpu_seconds: float
    sent_bytes: int
    read_bytes: int


class RandomPages:
    """One large file, of which no part is written twice."""

    def __init__(self, megabytes: int, args: argparse.Namespace) -> None:
        self.disk_bytes = megabytes << 20
        self._size = args.write_size
        self._offsets = iter(random.Random(1).sample(range(0, self.disk_bytes, self._size), 5 * args.changes))

    def create(self, node: Node) -> Iterator[Path | str]:
        """Create the data, and yield the path of each object."""
        block = os.urandom(1 << 20)
        with (node.path / "table").open("wb") as file:
            file.writelines(block for _ in range(self.disk_bytes >> 20))
        yield node.path / "table"

    def change(self, node: Node, count: int) -> None:
        """Make this many changes on the Active."""
        with (node.path / "table").open("r+b", buffering=0) as file:
            for offset in islice(self._offsets, count):
                os.pwrite(file.fileno(), os.urandom(self._size), offset)


class ManyFiles:
    """Many empty files, of which none is changed twice."""

    def __init__(self, files: int, args: argparse.Namespace) -> None:
        self.disk_bytes = files * DISK_BYTES_PER_FILE
        self._files = files
        self._together = args.together
        self._numbers = iter(random.Random(1).sample(range(files), 5 * args.changes))

    def create(self, node: Node) -> Iterator[Path | str]:
        """Create the data, and yield the path of each object."""
        for first in range(0, self._files, self._together):
            directory = file_path(node, first, self._together).parent
            directory.mkdir(parents=True)
            yield from (directory.parent, directory)
            for number in range(first, min(first + self._together, self._files)):
                os.mknod(path := f"{directory}/{number}")
                yield path

    def change(self, node: Node, count: int) -> None:
        """Make this many changes on the Active."""
        for index, number in enumerate(islice(self._numbers, count)):
            path = file_path(node, number, self._together)
            if index % 4 < 2:
                (path.with_suffix(".new") if index % 4 else path).write_bytes(os.urandom(100))
            elif index % 4 == 2:
                path.unlink()
            else:
                path.rename(path.with_suffix(".renamed"))


def start_identical_replicas(pair: Environment, data: RandomPages | ManyFiles) -> None:
    """Build one replica, with the object IDs that a first sync would assign, and copy its image to the other node."""
    n1, n2 = pair.nodes
    create_disk(n1, data.disk_bytes * 11 // 10 // DISK_BYTES_PER_FILE)
    root = os.open(n1.path, os.O_RDONLY)
    os.mkdir(METADATA_NAME, 0o700, dir_fd=root)
    tree = Tree(root)
    tree.birth_time = birth_time(root, METADATA_NAME.decode())
    os.close(root)
    for number, path in enumerate(data.create(n1)):
        id = preexisting_id(number.to_bytes(11, "big"))
        os.setxattr(path, ID_XATTR, id + tree.inode_binding_suffix(os.stat(path).st_ino))
    pair.init_replica_set()
    n1.start()
    n1.promote()
    n1.stop()
    restore_disk(n2, n1.path.with_name("bench.img"))
    for node in pair.nodes:
        node.start()
    n1.promote()
    pair.wait_in_sync(n1, n2)


def take_down(node: Node, loses_power: bool) -> None:
    """End a node's worker, and mount its disk again with a cold cache."""
    if loses_power:
        node.kill()
        standby_read_only_mount.unmount(str(node.path))
        shut_down(node.path)
    else:
        node.stop()
    drop_caches([node])


def measure_return(pair: Environment, active: Node, returning: Node) -> Cost:
    """Start the returning node. The Active is suspended meanwhile, so that the resync has a known start."""
    assert active.worker is not None
    active.worker.send_signal(signal.SIGSTOP)
    began = time.monotonic()
    returning.start()
    start_seconds = time.monotonic() - began
    time.sleep(max(0.0, MAX_REDIAL_SECONDS - start_seconds))  # the next attempt to connect is then due
    pids = [node.worker.pid for node in pair.nodes if node.worker is not None]
    cpu, read, began = sum(map(cpu_seconds, pids)), disk_read_bytes(returning), time.monotonic()
    active.worker.send_signal(signal.SIGCONT)
    pair.wait_in_sync(*pair.nodes)
    seconds, cpu = time.monotonic() - began, sum(map(cpu_seconds, pids)) - cpu
    return Cost(start_seconds, seconds, cpu, connection_bytes(returning), disk_read_bytes(returning) - read)


def run_outages(pair: Environment, change: Callable[[Node, int], None], changes: int) -> Iterator[Cost]:
    """Yield the cost of each of the ``OUTAGES``."""
    active, other = pair.nodes
    for outage in OUTAGES:
        change(active, changes // 20)
        if outage.startswith("Active"):
            active, other = other, active
        take_down(other, outage.endswith("power loss"))
        if outage.startswith("Active"):
            active.promote()
        change(active, changes)
        time.sleep(ReplicationLimits().idle_delay + 0.5)  # a checkpoint passes, as in any real outage
        yield measure_return(pair, active, other)


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("data", choices=("pages", "files"))
    parser.add_argument("--sizes", type=int, nargs="+", help="MB or files; the first size is the baseline")
    parser.add_argument("--changes", type=int, help="the number of changes during each outage")
    parser.add_argument("--write-size", type=int, default=16384, help="the bytes of each write to the large file")
    parser.add_argument("--together", type=int, default=1000, help="the number of files in each directory")
    parser.add_argument("--verify", action="store_true", help="compare the replicas in full at the end")
    parser.add_argument("--at", default=tempfile.gettempdir(), help="a directory on the disk to measure")
    args = parser.parse_args(arguments)
    has_pages = args.data == "pages"
    args.changes = args.changes or (2000 if has_pages else 1000)
    environment.TIMEOUT_SECONDS = 600.0
    print(describe_host())
    ratios = "Sent / change | Read / change" if has_pages else "Resync / baseline | Start and resync / baseline"
    print(f"| Size | Outage | Start | Resync | CPU | Sent | Read | {ratios} |\n|--:|---|{'--:|' * 7}")
    baselines: dict[str, Cost] = {}
    for size in args.sizes or ((200, 2000) if has_pages else (10_000, 1_000_000)):
        data = RandomPages(size, args) if has_pages else ManyFiles(size, args)
        with (
            tempfile.TemporaryDirectory(dir=args.at) as root,
            environment.create_environment(Path(root), direct=True) as pair,
        ):
            start_identical_replicas(pair, data)
            for outage, cost in zip(OUTAGES, run_outages(pair, data.change, args.changes), strict=True):
                base, changed = baselines.setdefault(outage, cost), args.changes * args.write_size
                total = (cost.start_seconds + cost.resync_seconds) / (base.start_seconds + base.resync_seconds)
                first = cost.sent_bytes / changed if has_pages else cost.resync_seconds / base.resync_seconds
                print(
                    f"| {size:,} | {outage} | {cost.start_seconds:.2f} s | {cost.resync_seconds:.2f} s"
                    f" | {cost.cpu_seconds:.2f} s | {cost.sent_bytes / 1e6:.2f} MB | {cost.read_bytes / 1e6:.1f} MB"
                    f" | {first:.2f} | {cost.read_bytes / changed if has_pages else total:.2f} |",
                    flush=True,
                )
            if args.verify:
                compare_replicas(pair.nodes[0])
    return 0


if __name__ == "__main__":
    sys.exit(main())
