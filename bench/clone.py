"""Measure how long writes wait while a replicated directory is cloned, and how much work the frozen pass does.

    python -m bench.clone files|large [--size N] [--fs xfs] [--standby] [--earlier both|small|none]

Requires root. `files` has a million files, of which every hundredth has data. `large` has one file of 20 GB. A tenth of
that size is measured first. A client writes 16 KiB at 300 random places a second, and syncs every tenth write. Its
longest wait includes that sync. The clone is made on a lone Active, or with --standby on the second of two workers.

"By ctime" is the method for older workers. Its frozen pass is timed after the client has stopped; a real freeze would
end after 0.5 s, and the clone would fail.
"""

import argparse
import os
import random
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import psutil

from bench.failover import describe_host, format_table
from hasys.directories.clone import location
from hasys.features.drills.sandbox.clone import DirectoryClone
from hasys.lab.shell import run
from tests.support.directories import environment
from tests.support.directories.clones import open_on_disk, read_result, start_clone

PAGE, BLOCK = os.urandom(16 << 10), os.urandom(10**6)
WRITES_PER_SECOND, FILES_PER_DIRECTORY = 300, 1000
DEFAULT_SIZES = {"files": 1_000_000, "large": 20_000}
COLUMNS = ("data", "clone", "longest wait", "total", "CPU", "memory", "freezes", "frozen", "examined", "copied")


def populate(root: Path, load: str, size: int) -> None:
    if load == "large":
        with (root / "large").open("wb") as file:
            file.writelines(BLOCK for _ in range(size))
    for number in range(size if load == "files" else 0):
        directory = f"{root}/{number // FILES_PER_DIRECTORY}"
        if not number % FILES_PER_DIRECTORY:
            os.mkdir(directory)
        if number % 100:
            os.mknod(f"{directory}/{number}")
        else:
            Path(directory, str(number)).write_bytes(PAGE)
    run("sync", "-f", str(root), timeout=600)


def run_with_client[T](root: Path, load: str, size: int, action: Callable[[], T]) -> tuple[T, str]:
    """Return the result of an action, and the longest wait of the client during it."""
    stop = threading.Event()

    def write() -> float:
        longest = 0.0
        while not stop.wait(1 / WRITES_PER_SECOND):
            number, began = random.randrange(size), time.monotonic()
            name = "large" if load == "large" else f"{number // FILES_PER_DIRECTORY}/{number}"
            offset = random.randrange(size * len(BLOCK) // len(PAGE)) * len(PAGE) if load == "large" else 0
            with (root / name).open("r+b", buffering=0) as file:
                os.pwrite(file.fileno(), random.randbytes(8) + PAGE[8:], offset)
                if random.random() < 0.1:
                    os.fdatasync(file.fileno())
            longest = max(longest, time.monotonic() - began)
        return longest

    with ThreadPoolExecutor(1) as thread:
        client = thread.submit(write)
        try:
            result = action()
        finally:
            stop.set()
    return result, f"{client.result() * 1000:.0f} ms"


def measure_clone(node: environment.Node) -> tuple[str, ...]:
    began = time.monotonic()
    with start_clone(node) as process:
        result, usage = read_result(process), psutil.Process(process.pid)
        return (
            f"{time.monotonic() - began:.1f} s",
            f"{sum(usage.cpu_times()[:2]):.1f} s",
            f"{usage.memory_info().rss / 1e6:.0f} MB",
            str(result.freezes),
            f"{result.frozen_seconds * 1000:.0f} ms",
            str(result.examined),
            f"{result.copied_bytes / 1e3:.0f} kB",
        )


def measure(root: Path, args: argparse.Namespace, size: int, has_earlier: bool) -> Iterator[tuple[str, ...]]:
    with environment.create_environment(root, 1 + args.standby, direct=True, has_backups=True) as env:
        for node in env.nodes:
            node.create_disk(1000 + (size * 3 if args.load == "large" else size // 20), args.fs)
            # Otherwise every fsync would flush a second page cache, which no real disk has.
            run("sh", "-c", 'losetup --direct-io=on "$(findmnt -no SOURCE "$0")"', str(node.path))
        populate(env.nodes[0].path, args.load, size)
        env.start()
        env.wait_in_sync(*env.nodes)
        node, with_client = env.nodes[-1], partial(run_with_client, env.nodes[0].path, args.load, size)
        yield "none", with_client(partial(time.sleep, 2))[1], *[""] * 7
        for name in ("first", "next"):
            figures, wait = with_client(partial(measure_clone, node))
            yield name, wait, *figures
        if has_earlier:
            location.remove_clones([str(node.path)])
            with open_on_disk(node.path) as replica:
                began, clone = time.monotonic(), DirectoryClone(f"{replica}/.")
                _, wait = with_client(clone.clone_changed_files)
                with_client(clone.clone_changed_files)
                frozen = time.monotonic()
                clone.clone_changed_files()
                end = time.monotonic()
            yield "by ctime", wait, f"{end - began:.1f} s", "", "", "", f"{(end - frozen) * 1000:.0f} ms", "all", ""


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("load", choices=DEFAULT_SIZES)
    parser.add_argument("--size", type=int, help="the number of files, or the megabytes of the large file")
    parser.add_argument("--fs", choices=("ext4", "xfs"), default="ext4")
    parser.add_argument("--standby", action="store_true")
    parser.add_argument("--earlier", choices=("both", "small", "none"), default="small", help="the sizes by ctime")
    args = parser.parse_args(arguments)
    environment.TIMEOUT_SECONDS = 1800  # The first sync of a Standby takes minutes.
    full, rows = args.size or DEFAULT_SIZES[args.load], []
    print(describe_host())
    for size, has_earlier in ((full // 10, args.earlier != "none"), (full, args.earlier == "both")):
        label = f"{size:,} files" if args.load == "files" else f"{size / 1000:g} GB"
        with tempfile.TemporaryDirectory() as root:
            rows += [(label, *row) for row in measure(Path(root), args, size, has_earlier)]
    print(format_table(COLUMNS, rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
