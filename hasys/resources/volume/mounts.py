"""Inspect and unmount the file systems of this machine. State is always read from the kernel.

Anything that may block on a disk runs in a child process. A child that hangs in the kernel is abandoned, and the disk
then counts as in use.
"""

import json
import logging
import sys
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import anyio

from hasys.linux import procfs
from hasys.linux.disks import device as devices
from hasys.linux.disks import non_process_holders
from hasys.linux.disks.device import Disk, WriteHold
from hasys.linux.disks.luns import luns_of, sibling_volumes_command
from hasys.linux.disks.mounts_holding_disk import is_mount_of
from hasys.model import mount_table
from hasys.model.coded_messages import msg
from hasys.model.mount_table import Mount
from hasys.resources.volume.path_watch import PathWatch
from hasys.util.async_commands import CommandRunner
from hasys.util.commands import UNTIL_STALLED, CommandHung, IdleTimeout
lazy from hasys.linux.disks.reservation import Reply

log = logging.getLogger(__name__)

PROBE_TIMEOUT_SECONDS = 1.0
"""The timeout for one probe of a disk."""
RESTORE_SECONDS = 30.0
"""The interval between checks of multipath maps whose queueing was disabled."""
LUN_TIMEOUT_SECONDS = 45.0
"""The timeout for a request about a reservation. It leaves the kernel time to give up one path that has gone silent."""
MAX_ERROR_CHARS = 500
"""The maximum length of a program's output in an error message."""
EXT_TYPES = ("ext2", "ext3", "ext4")
_LIST_CLAIMED_SCRIPT = """
import errno, os, sys
for path in sys.argv[1:]:
    try:
        os.close(os.open(path, os.O_RDONLY | os.O_EXCL | os.O_NONBLOCK))
    except OSError as e:
        if e.errno == errno.EBUSY:
            print(path)
"""
_WRITE_PROBE_SCRIPT = "import os, sys; os.open(sys.argv[1], os.O_TMPFILE | os.O_WRONLY, 0o600)"
_FAILURE_MESSAGES = ("Input/output error", "Read-only file system", "Structure needs cleaning")


class UnmountResult(NamedTuple):
    """The outcome of an attempt to unmount a disk."""

    blocker: str = ""
    """What still uses the disk, or "" once the kernel has released it."""
    has_processes: bool = False
    """Whether a process is among the users."""


class MountManager:
    """Access to the mount table of the agent's namespace and to the block devices of this machine."""

    def __init__(self) -> None:
        self._runner = CommandRunner()
        """The runner remembers hung commands, so the same command is not started again while one hangs."""
        self._cached_table: tuple[str, tuple[Mount, ...]] = "", ()
        """The last text of the mount table and its parsed form. The table is read every second but rarely changes."""
        self._path_watches: dict[str, PathWatch] = {}
        self.lun_locks: defaultdict[str, anyio.Lock] = defaultdict(anyio.Lock)
        """A lock for each LUN, by the name of its map or its only path. A disk holds it while it starts."""

    def table(self) -> tuple[Mount, ...]:
        text = Path(mount_table.MOUNTINFO_PATH).read_text(errors="surrogateescape")
        if text != self._cached_table[0]:
            self._cached_table = text, mount_table.parse_mountinfo(text)
        return self._cached_table[1]

    def disk(self, device: str) -> Disk:
        """Return the kernel's identity of the block device. Its number is empty if the device does not exist."""
        return devices.disk_at(device)

    def path_watch(self, device: str) -> PathWatch:
        """Return the watch of a device. It outlives a driver, so that a restart does not begin the timeout anew."""
        return self._path_watches.setdefault(device, PathWatch(device, self._run, self._has_foreign_mount))

    async def keep_restoring_queueing(self) -> None:
        """Undo ``disablequeueing`` until cancelled, also for disks that no driver or preflight check watches."""
        while True:
            await anyio.sleep(RESTORE_SECONDS)
            for watch in list(self._path_watches.values()):
                await watch.restore_queueing()

    def _has_foreign_mount(self, map_name: str) -> bool:
        numbers = {self.disk(device).number for device in self._path_watches}
        others = (m for m in self.table() if not is_mount_of(m, numbers, devices.number_of))
        mounted = {devices.number_of(m.source) if m.type == "btrfs" else m.device for m in others}
        return any(lun.map_name == map_name for number in mounted for lun in luns_of(number))

    async def is_in_use(self, disk: Disk) -> bool:
        """Return whether anything on this machine uses the disk: a mount in any namespace, a volume on it, or swap."""
        if not disk.current_device_number or disk.is_replaced:
            return False
        path = (
            disk.path
            if devices.number_of(disk.path) == disk.current_device_number
            else devices.node_path(disk.current_device_number)
        )
        aliases = map(devices.node_path, devices.aliases(disk.current_device_number))
        return any(self._mounts_of(disk)) or await self._is_any_device_in_use({path, *aliases})

    def _mounts_of(self, disk: Disk) -> Iterator[Mount]:
        """Yield the mounts of the disk in this namespace, the most recent first."""
        if disk.is_replaced:
            return iter(())
        return (m for m in reversed(self.table()) if is_mount_of(m, {disk.current_device_number}, devices.number_of))

    async def describe_claim(self, device: str) -> str:
        """Describe the exclusive use that keeps the device from being mounted, or return "" if there is none."""
        number = devices.number_of(device)
        aliases = map(devices.node_path, devices.aliases(number))
        for path in await self._claimed_devices({device, *aliases}):
            upper = non_process_holders.claiming_device(devices.number_of(path))
            if upper:
                return msg(
                    "shared_disk.claimed_by_device",
                    "it is part of {device}; use that device as spec.device",
                    device=upper,
                )
            points = [m.point for m in self.table() if is_mount_of(m, {devices.number_of(path)}, devices.number_of)]
            alias_note = "" if path == device else (" " + msg("shared_disk.claim_alias", t"(as {path})"))
            return (
                (msg("shared_disk.claim_mounted", "mounted on {paths}", paths=", ".join(points[:3])) + alias_note)
                if points
                else (msg("shared_disk.claim_exclusive", "opened exclusively but not mounted here") + alias_note)
            )
        return ""

    async def _is_any_device_in_use(self, paths: Collection[str]) -> bool:
        """Return whether any of these devices is in use.

        A device that a volume manager has claimed has no mount of its own, so its volumes are checked instead.
        """
        for path in await self._claimed_devices(paths):
            holders = devices.holders(devices.number_of(path))
            if not holders or await self._is_any_device_in_use({devices.node_path(holder) for holder in holders}):
                return True
        return False

    async def _claimed_devices(self, paths: Collection[str]) -> list[str]:
        """Return the devices among ``paths`` that are claimed exclusively, or all of them if the probe fails."""
        candidates = sorted(paths)
        # On a busy machine, a probe that is only slow would keep the disk from starting.
        argv = (sys.executable, "-I", "-S", "-c", _LIST_CLAIMED_SCRIPT, *candidates)
        code, output = await self._run(argv, IdleTimeout(PROBE_TIMEOUT_SECONDS))
        return output.splitlines() if code == 0 else candidates

    async def is_fs_larger_than_disk(self, device: str) -> bool:
        """Return whether an ext4 file system on the device is larger than this kernel believes the disk to be."""
        _, output = await self._run(("dumpe2fs", "-h", device), PROBE_TIMEOUT_SECONDS)
        header = dict(line.partition(":")[::2] for line in output.splitlines())
        count, size = header.get("Block count", "").strip(), header.get("Block size", "").strip()
        disk_bytes = devices.size_of(devices.number_of(device))
        return count.isdecimal() and size.isdecimal() and 0 < disk_bytes < int(count) * int(size)

    async def rescan_size(self, device: str, timeout: float) -> int:
        """Rescan the disk. Return its size in bytes if the kernel had a different size, or 0 otherwise."""
        code, output = await self._run((sys.executable, "-I", "-m", "hasys.linux.disks.rescan", device), timeout)
        return int(output) if code == 0 else 0

    async def ask_lun(self, verb: str, nodes: Sequence[str], **arguments: object) -> Reply:
        """Run :func:`hasys.linux.disks.reservation.execute` in a child process. Any failure is in the reply."""
        request = json.dumps({"verb": verb, "nodes": nodes, **arguments})
        try:
            argv = (sys.executable, "-I", "-m", "hasys.linux.disks.reservation", request)
            code, output = await self._run(argv, LUN_TIMEOUT_SECONDS)
            last_line = output.strip().rpartition("\n")[2]
            reply: Reply = json.loads(last_line) if code == 0 else {"error": last_line[:MAX_ERROR_CHARS] or "timed out"}
        except (OSError, ValueError) as e:
            return {"error": str(e)}
        return reply

    async def change_path(self, verb: str, node: str) -> None:
        """Have multipathd ``add`` a path to its map, or ``del`` it. A failure is only logged."""
        argv = ("multipathd", verb, "path", Path(node).name)
        try:
            output = (await self._run(argv, LUN_TIMEOUT_SECONDS))[1].strip()
        except OSError as e:
            output = str(e)
        log.log(logging.INFO if output == "ok" else logging.WARNING, "'%s': %s", " ".join(argv), output)

    async def reload_udev_rules(self) -> None:
        """Without this, udev looks for new rules only every few seconds."""
        await self._run(("udevadm", "control", "--reload"), PROBE_TIMEOUT_SECONDS)

    async def list_sibling_volumes(self, number: str) -> str | None:
        """Return LVM's list of the volume group of a device, or None if it is no logical volume.

        Raise ``OSError`` if LVM cannot be run or does not answer.
        """
        if not (argv := sibling_volumes_command(number)):
            return None
        code, output = await self._run(argv, LUN_TIMEOUT_SECONDS)
        if code is None:
            raise TimeoutError(f"{argv[0]} timed out")
        return output

    async def flush(self, point: str) -> None:
        """Write the dirty data of the file system at ``point`` to disk."""
        await self._run(("sync", "--file-system", "--", point))

    async def unmount(self, disk: Disk, point: str, *, kill: bool, include_device: bool = False) -> UnmountResult:
        """Unmount the disk everywhere.

        If ``kill`` is true, kill the processes that use the disk. If ``include_device`` is true, a process that has
        only the device itself open is a blocker too.
        """
        work = partial(self._unmount, disk, point, kill=kill, include_device=include_device)
        return await self.path_watch(disk.path).supervise(disk.current_device_number, work)

    async def _unmount(self, disk: Disk, point: str, *, kill: bool, include_device: bool) -> UnmountResult:
        if not (kill and WriteHold(disk.current_device_number).exists()):  # umount(8) could wait for the hold.
            for mount in self._mounts_of(disk):
                await self._run(("umount", "--", mount.point))
        if not include_device and not await self.is_in_use(disk):
            return UnmountResult()
        # This runs in the agent's cgroup, because killing must not outlive a fenced agent. The guard uses the same
        # code.
        options = [f"--number={disk.number}", f"--seq={disk.seq}"]
        options += [flag for flag, enabled in (("--kill", kill), ("--opened", include_device)) if enabled]
        code, output = await self._run((sys.executable, "-I", "-m", "hasys.guard.unmount", *options, disk.path, point))
        if code == 0:
            return UnmountResult()
        lines = output.strip().splitlines() or [
            msg("shared_disk.unmount_blocked_on_io", "the unmount is waiting for the disk")
        ]
        blocker = lines[-1][:MAX_ERROR_CHARS]
        return UnmountResult(blocker, mount_table.PROCESSES_LINE in lines)

    async def has_failed(self, mount: Mount) -> bool:
        """Return whether the file system has shut down or lost its disk without the mount table showing it."""
        if devices.is_removed(mount.device):
            return True
        if mount.type == "xfs":  # After a shutdown even stat fails: xfs_vn_getattr().
            code, output = await self._run(("stat", mount.point), PROBE_TIMEOUT_SECONDS)
        elif mount.type in EXT_TYPES and mount.writable and _has_ext4_errors(mount):
            code, output = await self._run(
                (sys.executable, "-I", "-S", "-c", _WRITE_PROBE_SCRIPT, mount.point), PROBE_TIMEOUT_SECONDS
            )
        else:
            return False
        return bool(code) and any(message in output for message in _FAILURE_MESSAGES)

    def unmount_blockers(self, disk: Disk, point: str) -> Collection[str]:
        """Return the obstacles to an unmount that killing processes cannot remove: loop devices and swap files."""
        points = [m.point for m in self._mounts_of(disk)] or [point]
        return [
            *non_process_holders.describe_loop_devices(disk.current_device_number, points),
            *non_process_holders.describe_swap_files(disk.current_device_number, points),
        ]

    def mounted_by_others(self, disk: Disk, point: str) -> Collection[str]:
        """Describe everything else on this machine that mounts the disk automatically."""
        return list(non_process_holders.describe_automatic_mounts(disk.current_device_number, point, self.table()))

    def rename_warning(self, disk: Disk) -> str:
        """Return a warning if the path of a mounted disk now refers to another disk, which the next start would use."""
        current = devices.number_of(disk.path)
        if current in ("", disk.current_device_number, *devices.aliases(disk.current_device_number)):
            return ""
        mounted = devices.node_path(disk.current_device_number)
        return msg(
            "shared_disk.path_renamed",
            "{path} now refers to another disk, {current}, but {mounted} is mounted; make the path refer "
            "to the mounted disk again",
            path=disk.path,
            current=devices.node_path(current),
            mounted=mounted,
        )

    async def _run(self, argv: tuple[str, ...], timeout: float = UNTIL_STALLED) -> tuple[int | None, str]:
        """Run a command and return its exit status and output.

        The status is None if the command timed out, or if an earlier run of the same command still hangs.
        """
        try:
            return await self._runner.run(argv, timeout, key=argv)
        except CommandHung:
            return None, ""


def _has_ext4_errors(mount: Mount) -> bool:
    """Return whether ext4 has recorded an error.

    Before Linux 6.15 it stops writing without updating the mount table.
    """
    return procfs.read_value(Path("/sys/fs/ext4", devices.kernel_device_name(mount.device), "errors_count")) not in (
        "",
        "0",
    )
