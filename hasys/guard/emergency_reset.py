"""The emergency reset: a machine that can neither release a disk nor reach a leader resets itself without flushing.

Nothing else makes a hung unmount harmless. As soon as the disk responded again, the cached data would overwrite the
data of the next node. The other nodes wait for the same moment on their own clocks, plus one second. That moment is the
expiry of the last grant that this node may have received, plus the group's ``unmountTimeout``
(hasys/api/schema/post_lease_stop_time.py).

If a watchdog is armed, it performs the reset instead. ``lastResort: none`` in node.yaml forbids the reset. The cluster
then waits for an unreachable node until an operator confirms that it is powered off.
"""

import ctypes
import os
import struct
from pathlib import Path
from typing import NoReturn

from hasys.config import SAFE
from hasys.guard.fence import FenceJob
from hasys.guard.injected_dependencies import GuardDependencies
from hasys.guard.state_file import StoredPlan
from hasys.linux.syscalls import close_from

SYSRQ = Path("/proc/sysrq-trigger")
INITIAL_PID_NAMESPACE = "pid:[4026531836]"
"""PROC_PID_INIT_INO in the kernel's include/linux/proc_ns.h."""
REBOOT_CMD_RESTART = 0x01234567
"""``LINUX_REBOOT_CMD_RESTART`` of reboot(2)."""
CAP_SYS_BOOT = 22
_LEASE_END = struct.Struct("d")


class EmergencyReset:
    """Decides when to reset the machine. It runs in the guard's thread."""

    def __init__(self, deps: GuardDependencies) -> None:
        self._deps = deps

    @property
    def is_disabled(self) -> bool:
        """Whether this machine never resets itself, so that its disks cannot be presumed free when it is
        unreachable.
        """
        return self._deps.reset_machine is None and not self._deps.watchdog.timeout

    def reset_if_overdue(self, job: FenceJob) -> bool:
        """Reset the machine if the job has not released a disk in time. Return True if the reset was started."""
        reset = self._deps.reset_machine
        if (
            reset is None
            or self._deps.watchdog.timeout
            or not any(self._is_disk_release_overdue(g, job.unreleased_devices) for g in job.groups)
        ):
            return False
        reset()
        return True

    def _is_disk_release_overdue(self, group: StoredPlan, devices: tuple[str, ...]) -> bool:
        """Return whether the group still uses a disk that other nodes may be using already or may use soon."""
        holder, machine = self._deps.holder, self._deps.machine
        if holder.policy == SAFE:
            return False  # the peer takes over only after an operator's confirmation
        if self._deps.clock() < holder.revoked_rights_expire_at(group.plan.group) + group.plan.patience:
            return False
        return any(machine.is_disk_in_use(entry) for entry in group.mounts if entry.device in devices)


class LeaseEndFile:
    """Stores the end of this node's lease for a restarted guard. The file is under /run, so a reboot removes it."""

    def __init__(self, run_dir: Path) -> None:
        self._fd = os.open(run_dir / "lease.until", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def read(self, now: float) -> float:
        """Return the saved time on the machine's monotonic clock, or ``now`` if the previous guard saved none."""
        data = os.pread(self._fd, _LEASE_END.size, 0)
        return float(_LEASE_END.unpack(data)[0]) if len(data) == _LEASE_END.size else now

    def write(self, until: float) -> None:
        os.pwrite(self._fd, _LEASE_END.pack(until), 0)


def reset_machine() -> None:
    """Start to reset the machine, in a child process because the call may hang.

    Data that has not been written yet must never reach the disk.
    """
    if os.fork() == 0:
        _reset_now()


def _reset_now() -> NoReturn:
    try:
        close_from(0)
        if os.readlink("/proc/self/ns/pid") == INITIAL_PID_NAMESPACE and os.path.exists(SYSRQ):
            SYSRQ.write_text("b")  # immediate, whereas reboot(2) waits for devices
        ctypes.CDLL(None).reboot(REBOOT_CMD_RESTART)  # in a container, this ends all of its processes
    finally:
        os._exit(1)
