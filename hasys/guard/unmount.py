"""A program that the agent runs to release a disk: ``python -m hasys.guard.unmount [--kill] DEVICE POINT``.

It is a separate process because a hung disk blocks it. It runs in the agent's cgroup, so that it does not outlive a
fenced agent. The guard does the same work in a forked process and may escalate further; see
:mod:`hasys.linux.disks.forced_unmount`.
"""

import argparse
import sys
import time
from contextlib import suppress

from hasys.linux.disks import process_holders
from hasys.linux.disks.device import Disk, disk_at
from hasys.linux.disks.disk_operations import LinuxDiskOperations
from hasys.linux.disks.forced_unmount import KILL, UNMOUNT_ONLY, ReleaseResult, release
from hasys.linux.disks.process_holders import HolderCriteria, HolderProcess
from hasys.model.coded_messages import join_texts, msg
from hasys.model.mount_table import PROCESSES_LINE

KILL_WAIT_SECONDS = 1.0
"""The time within which killed processes should have closed the device."""


def main() -> int:
    """Release the disk. Return 0 on success, or print a last line about what blocks the release and return 1.

    ``PROCESSES_LINE`` precedes that line if a process is among the blockers.
    """
    parser = argparse.ArgumentParser(prog="hasys.guard.unmount", description="Unmount a disk wherever it is mounted.")
    parser.add_argument("device")
    parser.add_argument("point")
    parser.add_argument(
        "--number", default="", help="device number, in case the device name now refers to another device"
    )
    parser.add_argument("--seq", default=0, type=int, help="the kernel's sequence number of the disk")
    parser.add_argument(
        "--opened", action="store_true", help="also check for processes that only have the device itself open"
    )
    parser.add_argument("--kill", action="store_true", help="kill the processes that use the disk")
    args = parser.parse_args()
    disk = Disk(args.device, args.number, args.seq) if args.number else disk_at(args.device)
    operations = LinuxDiskOperations(disk, args.point)
    result, blocker = release(operations, KILL if args.kill else UNMOUNT_ONLY)
    if result is ReleaseResult.FREE and args.opened:
        blocker = _find_or_kill_device_holders(disk, kill=args.kill)
    if blocker:
        if result is ReleaseResult.FREE or operations.has_process_holders:  # Raw holders are always processes.
            sys.stdout.write(f"{PROCESSES_LINE}\n")
        sys.stdout.write(f"{blocker}\n")
    return 1 if blocker else 0


def _find_or_kill_device_holders(disk: Disk, *, kill: bool) -> str:
    """Return a description of the processes that still have the device itself open, after killing them if asked.

    An open device is not an exclusive claim, but it keeps DRBD from demoting the volume. A process that also has other
    disks open manages all of them, as multipathd does, and is not killed.
    """
    criteria, protected = (
        HolderCriteria(raw_devices=frozenset({disk.current_device_number})),
        process_holders.protected_pids(),
    )
    deadline = time.monotonic() + (KILL_WAIT_SECONDS if kill else 0.0)
    while holders := [process for process in process_holders.find_holders(criteria) if process.pid not in protected]:
        multi_disk_holders = [process for process in holders if _holds_other_disks(process, disk.current_device_number)]
        if time.monotonic() >= deadline or len(multi_disk_holders) == len(holders):
            advice = (
                msg(
                    "guard_unmount.exclude_device",
                    "; configure {name} to ignore {path}",
                    name=multi_disk_holders[0].name,
                    path=disk.path,
                )
                if multi_disk_holders
                else ""
            )
            return join_texts(", ", map(str, holders)) + advice
        for process in holders:
            if process not in multi_disk_holders:
                process_holders.kill(process, criteria)
        time.sleep(0.01)
    return ""


def _holds_other_disks(process: HolderProcess, number: str) -> bool:
    with suppress(OSError):  # the process has exited
        return any(file.raw_device not in ("", number) for file in process_holders.open_files(process.pid))
    return False


if __name__ == "__main__":
    sys.exit(main())
