"""The entry point of a group's directory worker.

The agent starts it as ``python -m hasys.directories --run-dir DIR --group NAME``.
"""

import argparse
import fcntl
import os
import resource
import socket
import sys
from pathlib import Path

from hasys.directories.paths import spare_socket_path
from hasys.directories.worker.process import Worker
from hasys.linux.priority import raise_priority
from hasys.util.files import ensure_private_directory

EXIT_ALREADY_RUNNING = 3
"""The exit status when the group already has a worker. The agent connects to that one, or lets it exit."""

_SWITCH_INTERVAL_SECONDS = 0.0005
"""How long a busy thread may hold the GIL. It is short because applications wait for the event loop."""
_DESCRIPTOR_TABLE_SIZE = 16384
"""The table gets this size at the start. Once there are threads, each doubling blocks them for an RCU grace period."""


def main() -> int:
    """Run the worker, and return its exit status. The status is 0 if the agent told it to exit."""
    parser = argparse.ArgumentParser(prog="hasys.directories")
    parser.add_argument("--run-dir", type=Path, required=True)
    parser.add_argument("--group", required=True)
    parser.add_argument("--spare", action="store_true", help="wait until the agent activates this worker")
    args = parser.parse_args()
    if args.spare and not _wait_for_activation(spare_socket_path(args.run_dir, args.group)):
        return 0
    ensure_private_directory(args.run_dir / "directories")
    lock = os.open(args.run_dir / "directories" / f"{args.group}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return EXIT_ALREADY_RUNNING
    raise_priority()  # Applications on this or another node wait for this process.
    sys.setswitchinterval(_SWITCH_INTERVAL_SECONDS)
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    os.close(fcntl.fcntl(lock, fcntl.F_DUPFD_CLOEXEC, min(_DESCRIPTOR_TABLE_SIZE, hard_limit) - 1))
    return Worker(args.run_dir, args.group).run()


def _wait_for_activation(path: Path) -> bool:
    """Report to the agent that this process has loaded, and return whether the agent then activates it."""
    with socket.socket(socket.AF_UNIX) as agent:
        try:
            agent.connect(str(path))
            return bool(agent.recv(1))
        except OSError:
            return False


if __name__ == "__main__":
    status = main()
    sys.stderr.flush()
    os._exit(status)  # do not wait for threads that are blocked on a disk
