"""Measure the CPU time that the comparison of nodes spends on a program with many files.

    python -m bench.large_program [--directories 5000]

Each directory has six PHP files of 6 kB, which are in the page cache. The control reads and hashes each file once.
"""

import argparse
import hashlib
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench.failover import describe_host, format_table
from hasys.comparison.machine import is_settled
from hasys.comparison.software.digests import SoftwareDigests
from tests.support.directories.environment import wait_until

FILES_PER_DIRECTORY = 6


def create_program(root: Path, directories: int) -> list[Path]:
    """Create the files, and wait until their change times are old enough to be relied on."""
    files = [root / f"module{d}/file{f}.php" for d in range(directories) for f in range(FILES_PER_DIRECTORY)]
    for file in files:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"<?php // {file.relative_to(root)}\n" + "echo 1;\n" * 750)
    wait_until(lambda: is_settled(files[-1].stat().st_ctime_ns), "the files have settled")
    return files


def summarize(root: Path, now: float, requested_at: float = 0.0) -> None:
    """Run one pass with a clock that stands still, so that it never runs out of time."""
    digests = SoftwareDigests(root.with_name("cache"), lambda: now, requested_at=requested_at)
    assert digests.summarize(str(root), ()) is not None


def cpu_seconds(work: Callable[[], object]) -> float:
    started = time.process_time()
    work()
    return time.process_time() - started


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--directories", type=int, default=5000)
    args = parser.parse_args()
    print(describe_host())
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory, "program")
        files = create_program(root, args.directories)
        control = cpu_seconds(lambda: [hashlib.sha256(file.read_bytes()) for file in files])
        steps = {
            "reading every file": partial(summarize, root, 1.0),
            "checking the directories": partial(summarize, root, 2.0),
            "checking the metadata of every file": partial(summarize, root, 3.0, requested_at=3.0),
        }
        seconds = {name: cpu_seconds(step) for name, step in steps.items()}
    rows = [(name, f"{value:.3f}", f"{value / control:.2f}") for name, value in seconds.items()]
    print(format_table(("work", "CPU seconds", "to the control"), rows))
    return 0


if __name__ == "__main__":
    sys.exit(main())
