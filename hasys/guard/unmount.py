"""Let go of a disk, as a program that the agent starts: ``python -m hasys.guard.unmount [--kill] DEVICE POINT``.

In a process of its own, because a disk that hangs holds it up, and in the agent's cgroup, so that it does not outlive a
fenced agent. The guard does the same by a fork, and may go further: :mod:`hasys.disks.letting_go`.
"""

from __future__ import annotations

import argparse
import sys
import time
from contextlib import suppress

from hasys.disks import users
from hasys.disks.device import Disk, disk_at
from hasys.disks.kernel import release_disk
from hasys.disks.letting_go import KILL, UNMOUNT_ONLY, ReleaseResult
from hasys.disks.users import HolderCriteria, HolderProcess

KILL_WAIT_SECONDS = 1.0
"""Seconds in which who was killed should have closed it."""


def main() -> int:
    """Exit status 0: the kernel has let go of it; 1: not, and what is in the way is printed in one line."""
    parser = argparse.ArgumentParser(prog="hasys.guard.unmount", description="Unmount a disk wherever it is mounted.")
    parser.add_argument("device")
    parser.add_argument("point")
    parser.add_argument("--number", default="", help="of the device, if its name may lead to another one now")
    parser.add_argument("--seq", default=0, type=int, help="the kernel's serial number of that disk")
    parser.add_argument("--opened", action="store_true", help="also end who has only the device itself open")
    parser.add_argument("--kill", action="store_true", help="kill the processes that use it")
    args = parser.parse_args()
    disk = Disk(args.device, args.number, args.seq) if args.number else disk_at(args.device)
    result, blocker = release_disk(disk, args.point, KILL if args.kill else UNMOUNT_ONLY)
    if result is ReleaseResult.FREE and args.opened:
        blocker = _clear_raw_holders(disk, kill=args.kill)
    if blocker:
        sys.stdout.write(f"{blocker}\n")
    return 1 if blocker else 0


def _clear_raw_holders(disk: Disk, *, kill: bool) -> str:
    """Who has the device itself open: that is no claim, and DRBD does not step back for it. What has other disks open
    too looks after all of them, as multipathd does, and is not killed."""
    criteria, protected = HolderCriteria(raw_devices=frozenset({disk.current_number})), users.protected_pids()
    deadline = time.monotonic() + (KILL_WAIT_SECONDS if kill else 0.0)
    while holders := [process for process in users.find_holders(criteria) if process.pid not in protected]:
        multi_disk_holders = [process for process in holders if _holds_other_disks(process, disk.current_number)]
        if time.monotonic() >= deadline or len(multi_disk_holders) == len(holders):
            advice = f": tell {multi_disk_holders[0].name} to leave {disk.path} alone" if multi_disk_holders else ""
            return ", ".join(map(str, holders)) + advice
        for process in holders:
            if process not in multi_disk_holders:
                users.kill(process, criteria)
        time.sleep(0.01)
    return ""


def _holds_other_disks(process: HolderProcess, number: str) -> bool:
    with suppress(OSError):  # it ended meanwhile
        return any(file.raw_device not in ("", number) for file in users.open_files(process.pid))
    return False


if __name__ == "__main__":
    sys.exit(main())
