"""The last resort: a machine that cannot let go of a disk and hears no leader ends itself, without writing back.

Nothing else makes a hung unmount harmless: what it holds would be written over the next node's data as soon as the
disk answers. The others wait for the same moment on their own clocks, and a second longer: the end of the last grant
that this node may have got, then the group's ``unmountTimeout`` (api/schema/outliving.py). An armed watchdog does it
instead where there is one; ``lastResort: none`` in node.yaml forbids it, and then a silent node is waited for until its
operator says that it is off.
"""

from __future__ import annotations

import ctypes
import os
import struct
from pathlib import Path
from typing import NoReturn

from hasys.config import SAFE
from hasys.disks.child import MAX_FD
from hasys.guard.fence import FenceJob
from hasys.guard.parts import GuardDependencies
from hasys.guard.plan import StoredPlan

SYSRQ = Path("/proc/sysrq-trigger")
INITIAL_PID_NAMESPACE = "pid:[4026531836]"
"""PROC_PID_INIT_INO in the kernel's include/linux/proc_ns.h."""
REBOOT_CMD_RESTART = 0x01234567
"""LINUX_REBOOT_CMD_RESTART: reboot(2)."""
CAP_SYS_BOOT = 22
_LEASE_END = struct.Struct("d")


class EmergencyReset:
    """One per guard, in its thread."""

    def __init__(self, deps: GuardDependencies) -> None:
        self._deps = deps

    @property
    def is_disabled(self) -> bool:
        """Nothing ends this machine by itself: its silence frees no disk."""
        return self._deps.reset_machine is None and not self._deps.watchdog.timeout

    def reset_if_overdue(self, job: FenceJob) -> bool:
        """End the machine if it is time. True when it was."""
        reset = self._deps.reset_machine
        if (
            reset is None
            or self._deps.watchdog.timeout
            or not any(self._is_overdue(g, job.unreleased_devices) for g in job.groups)
        ):
            return False
        reset()
        return True

    def _is_overdue(self, group: StoredPlan, devices: tuple[str, ...]) -> bool:
        """Others may begin to use its disks soon, or do already."""
        holder, machine = self._deps.holder, self._deps.machine
        if holder.policy == SAFE:
            return False  # nobody takes over but on an operator's word
        if self._deps.clock() < holder.last_right_end(group.plan.group) + group.plan.patience:
            return False
        return any(machine.is_disk_in_use(entry) for entry in group.mounts if entry.device in devices)


class LeaseEndFile:
    """Until when this node had a lease, for a guard that starts anew. Below /run: gone when the machine is."""

    def __init__(self, run_dir: Path) -> None:
        self._fd = os.open(run_dir / "lease.until", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def read(self, now: float) -> float:
        """On the machine's monotonic clock; ``now`` when the guard before this one left no note."""
        data = os.pread(self._fd, _LEASE_END.size, 0)
        return float(_LEASE_END.unpack(data)[0]) if len(data) == _LEASE_END.size else now

    def write(self, until: float) -> None:
        os.pwrite(self._fd, _LEASE_END.pack(until), 0)


def reset_machine() -> None:
    """Begin to; in a child, for the call may hang. What is not written yet must not be written any more."""
    if os.fork() == 0:
        _reset_now()


def _reset_now() -> NoReturn:
    try:
        os.closerange(0, MAX_FD)
        if os.readlink("/proc/self/ns/pid") == INITIAL_PID_NAMESPACE and SYSRQ.exists():
            SYSRQ.write_text("b")  # at once: reboot(2) waits for devices first
        ctypes.CDLL(None).reboot(REBOOT_CMD_RESTART)  # of a container: ends all that is in it
    finally:
        os._exit(1)
