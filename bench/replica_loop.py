"""Measure how long the event loop of a Standby's directory worker stalls on a slow disk.

    python -m bench.replica_loop [--size 20]

Requires root. Only the Standby has a modeled disk, whose cache is empty at the start. The worker is asked for its state
every few milliseconds. The table shows the slowest response, and the share of the time in responses that took longer
than one request to the disk. Each workload runs at ``--size`` files or megabytes, and at ten times that.
"""

import argparse
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.failover import describe_host, format_table
from hasys.lab.shell import run, until
from tests.support.directories.environment import Node
from tests.support.directories.slow_disk import slow_primary
from tests.support.lab.mount_namespace import unshare_mounts

LATENCY_SECONDS, BYTES_PER_SECOND = 0.01, 50 << 20
PAGE = b"x" * 4096


def overwrite(files: Iterable[Path], data: bytes, offset: int) -> None:
    def write(path: Path) -> None:
        fd = os.open(path, os.O_WRONLY)
        os.pwrite(fd, data, offset)
        os.close(fd)

    with ThreadPoolExecutor(16) as clients:
        list(clients.map(write, files))


def list_workloads(top: Path, size: int) -> Mapping[str, Callable[[], object]]:
    files, large = [top / f"{number}/file" for number in range(size)], top / "large"
    return {
        "idle": lambda: time.sleep(1),
        "write a page of each uncached file": lambda: overwrite(files, PAGE, 0),
        "write a part of an uncached page of each": lambda: overwrite(files, b"part", len(PAGE)),
        "write and sync a large file": lambda: run(
            "dd", "if=/dev/zero", f"of={large}", "bs=1M", f"count={size}", "conv=fsync", timeout=600
        ),
        "truncate it by half": lambda: os.truncate(large, size << 19),
        "delete everything": lambda: run("rm", "-r", str(top), timeout=600),
    }


def measure(standby: Node, workload: Callable[[], object]) -> list[str]:
    """Return the duration of a workload, the longest stall and the share of stalls."""

    def probe() -> float:
        assert standby.settings is not None
        state, sent = standby.state, time.monotonic()
        standby.send(standby.settings)
        until(lambda: standby.state is not state, 60, "the worker's state", 0.002)
        return time.monotonic() - sent

    with ThreadPoolExecutor(1) as thread:
        work, waits = thread.submit(workload), [probe()]
        while not work.done():
            waits.append(probe())
        work.result()
    stalled = sum(wait for wait in waits if wait > LATENCY_SECONDS)
    return [f"{sum(waits):.2f} s", f"{max(waits) * 1000:.0f} ms", f"{stalled / sum(waits):.0%}"]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--size", type=int, default=20, help="the smaller number of files and of megabytes")
    sizes = [factor * parser.parse_args().size for factor in (1, 10)]
    unshare_mounts()
    with tempfile.TemporaryDirectory() as base, slow_primary(Path(base), direct=True) as slow:
        standby, active = slow.env.nodes  # The node with the modeled disk hands the group over.
        for folder in (standby.path / f"{size}/{number}" for size in sizes for number in range(size)):
            folder.mkdir(parents=True)
            (folder / "file").write_bytes(2 * PAGE)
        slow.env.start()
        slow.env.wait_in_sync(active, standby)
        standby.stop()
        standby.start()
        active.promote()
        slow.drop_pages()
        slow.empty_caches()
        slow.disk.set_speed(LATENCY_SECONDS, BYTES_PER_SECOND)
        rows = [
            [title, str(size), *measure(standby, workload)]
            for size in sizes
            for title, workload in list_workloads(active.path / str(size), size).items()
        ]
    print(describe_host())
    print(format_table(["workload", "size", "duration", "longest stall", "stalled"], rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
