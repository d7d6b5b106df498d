"""``python -m hasys.directories --run-dir DIR --group NAME``: the worker of one group, started by the agent."""

from __future__ import annotations

import argparse
import fcntl
import os
import resource
import sys
from pathlib import Path

from hasys.directories import kernel
from hasys.directories.worker import Worker
from hasys.files import ensure_private_directory

EXIT_ALREADY_RUNNING = 3
"""Exit status: another worker of this group lives; connect to it, or let it end."""

_SWITCH_INTERVAL_SECONDS = 0.0005
"""Seconds after which a thread that computes lets the loop go on, for which applications wait."""


def main() -> int:
    """Exit status 0: it was told to end."""
    parser = argparse.ArgumentParser(prog="hasys.directories")
    parser.add_argument("--run-dir", type=Path, required=True)
    parser.add_argument("--group", required=True)
    args = parser.parse_args()
    ensure_private_directory(args.run_dir / "directories")
    lock = os.open(args.run_dir / "directories" / f"{args.group}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return EXIT_ALREADY_RUNNING
    kernel.raise_priority()
    sys.setswitchinterval(_SWITCH_INTERVAL_SECONDS)
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    return Worker(args.run_dir, args.group).run()


if __name__ == "__main__":
    status = main()
    sys.stderr.flush()
    os._exit(status)  # threads that wait for a disk keep nobody
