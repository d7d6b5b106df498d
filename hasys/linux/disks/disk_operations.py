"""The Linux implementation of :class:`hasys.linux.disks.forced_unmount.DiskOperations` for one disk."""

import errno
import fcntl
import os
import stat
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from hasys.linux.disks import device, mount_namespaces, non_process_holders, process_holders
from hasys.linux.disks.device import Disk, WriteHold
from hasys.linux.disks.forced_unmount import ReleasePolicy, ReleaseResult, release
from hasys.linux.disks.forked_worker import ProgressCallback, run_with_timeout
from hasys.linux.disks.mounts_holding_disk import find_related_mounts
from hasys.linux.disks.process_holders import HolderCriteria, HolderProcess
from hasys.model.coded_messages import join_texts, msg
from hasys.model.mount_table import Mount

EXT4_SYSFS = Path("/sys/fs/ext4")
"""The directory that has an entry for each mounted ext4 file system, in any namespace."""
_FS_IOC_SHUTDOWN = 0x8004587D  # _IOR('X', 125, __u32); flags 0 flushes first (fs/ext4/ioctl.c)
MAPS_TIMEOUT_SECONDS = 1.0
"""The time limit for searching memory-mapped files, which a hung process can block."""
MAX_NAMED_HOLDERS = 5
UNEXPLAINED_ROUNDS = 5
"""The number of rounds with an unexplained claim after which processes with the raw device open count as holders.

The delay spares programs that open devices only briefly.
"""


def release_disk(
    disk: Disk, point: str, policy: ReleasePolicy, report: ProgressCallback = lambda _: None
) -> tuple[ReleaseResult, str]:
    """Run :func:`hasys.linux.disks.forced_unmount.release` for a disk of this machine."""
    return release(LinuxDiskOperations(disk, point), policy, report)


class LinuxDiskOperations:
    """Operates on one disk, which is or was mounted at ``point``. Use it only in a single-threaded process."""

    def __init__(self, disk: Disk, point: str) -> None:
        self._disk, self._point = disk, point
        self._number = disk.current_device_number or _device_number_from_mounts(point, disk.path)
        self._numbers = frozenset({self._number} - {""})
        """The device numbers of the disk and of all its aliases."""
        self._points = {point}
        """The mount points at which the disk was seen, in any namespace."""
        self._criteria = HolderCriteria()
        self._holders: list[HolderProcess] = []
        self._matched_by: HolderCriteria | None = None
        """The criteria that matched the holders, or None if they were found by their memory mappings."""
        self._killed: set[HolderProcess] = set()
        self._unexplained_rounds = 0
        self._root_fd = os.open("/", os.O_PATH | os.O_CLOEXEC)
        self._own_namespace = os.readlink("/proc/self/ns/mnt")
        self._is_replaced = disk.is_replaced and not any(
            self._is_mounted_at_mount_point(read()) for _, read in self._enter_each_namespace()
        )

    # ------------------------------------------------------------------------------------------------ Checking

    def is_in_use(self) -> bool:
        """Return whether the disk is in use, with one short query. If the query fails, assume that it is."""
        try:
            return bool(self._number) and not self._is_replaced and device.is_in_use(self._number)
        except OSError as e:
            removed = e.errno in (errno.ENXIO, errno.ENODEV)
            return not removed or any(self._related_mounts(name, read()) for name, read in self._enter_each_namespace())

    # ------------------------------------------------------------------------------------------------ Unmounting

    def lift_hold(self) -> None:
        """Let the suspended writes of a DRBD volume complete, once no process can learn that they have."""
        hold = WriteHold(self._number)
        if not hold.exists():
            return
        related = [m for name, read in self._enter_each_namespace() for m in self._related_mounts(name, read())]
        self._matched_by = HolderCriteria(devices=self._numbers | {m.device for m in related if m.type == "overlay"})
        self._holders = process_holders.find_holders(self._matched_by)
        self.kill_holders()
        hold.lift()

    def unmount(self) -> None:
        """Unmount the disk in every namespace, innermost mount first.

        Only the mounts that remain are remembered for the search, because the kernel reuses the IDs of removed mounts.
        """
        if not self._number or self._is_replaced:
            return
        self._numbers = frozenset((self._number, *device.aliases(self._number)))
        ids, overlays, locked = set[int](), set[str](), set[str]()
        for name, read in self._enter_each_namespace():
            related = self._related_mounts(name, read())
            self._points |= {m.point for m in related if m.device in self._numbers}
            codes = {m.id: _unmount(m) for m in related}
            remaining = self._related_mounts(name, read()) if related else ()
            ids |= {m.id for m in remaining}
            overlays |= {m.device for m in remaining if m.type == "overlay"}
            if name != self._own_namespace and any(codes.get(m.id) == errno.EINVAL for m in remaining):
                locked.add(name)  # rootless container: the mount ends with its last process
        self._criteria = HolderCriteria(frozenset(ids), self._numbers | overlays, frozenset(locked))

    def _enter_each_namespace(self) -> Iterator[tuple[str, mount_namespaces.TableReader]]:
        """Yield this process's namespace, and then enter and yield each of the others in turn."""
        yield self._own_namespace, mount_namespaces.mount_table
        for name, file in mount_namespaces.list_namespaces().items():
            if name == self._own_namespace:
                continue
            with suppress(OSError), mount_namespaces.enter(file) as read:  # its last process may have exited
                yield name, read

    def _related_mounts(self, name: str, table: tuple[Mount, ...]) -> tuple[Mount, ...]:
        """Return the mounts that keep the disk in use in a namespace, but never the machine's whole mount tree."""
        related = find_related_mounts(table, self._numbers, self._resolve_device_number, self._point)
        return () if name == self._own_namespace and any(m.point == "/" for m in related) else related

    def _is_mounted_at_mount_point(self, table: tuple[Mount, ...]) -> bool:
        return any(m.device == self._disk.number and m.point == self._point for m in table)

    def _resolve_device_number(self, source: str) -> str:
        """Return the number of a device, resolved from the original root because containers lack its node."""
        try:
            status = os.stat(source.lstrip("/"), dir_fd=self._root_fd)
        except OSError:
            return ""
        return f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}" if stat.S_ISBLK(status.st_mode) else ""

    # ------------------------------------------------------------------------------------------------ Searching

    def find_holders(self) -> str:
        """Find the holders of the disk, and return a description for users."""
        self._holders, self._matched_by = process_holders.find_holders(self._criteria), self._criteria
        non_processes = list(self._kernel_holders())
        self._unexplained_rounds = 0 if self._holders or non_processes else self._unexplained_rounds + 1
        if self._unexplained_rounds > bool(self._killed):  # allow one round for killed processes to exit
            self._holders, self._matched_by = self._find_mmap_holders(), None
        if self._unexplained_rounds > UNEXPLAINED_ROUNDS and not self._holders:
            self._matched_by = HolderCriteria(raw_devices=self._numbers)
            self._holders = process_holders.find_holders(self._matched_by)
        descriptions = [self._describe_holder_process(process) for process in self._holders[:MAX_NAMED_HOLDERS]]
        return join_texts(", ", [*descriptions, *non_processes]) or msg(
            "disk_holder.kernel_only", "something in the kernel, not a process"
        )

    @property
    def has_process_holders(self) -> bool:
        """Whether the last search found a process."""
        return bool(self._holders)

    def kill_holders(self) -> None:
        """Kill the holders that the last search found."""
        protected = process_holders.protected_pids()
        for process in self._holders:
            if process.pid not in protected:
                process_holders.kill(process, self._matched_by)
                self._killed.add(process)

    def _describe_holder_process(self, process: HolderProcess) -> str:
        return (
            msg("disk_holder.process_hung", t"{process} is hung in the kernel")
            if process in self._killed and process_holders.is_hung_after_kill(process.pid)
            else str(process)
        )

    def _kernel_holders(self) -> Iterator[str]:
        for number in sorted(self._numbers):
            yield from non_process_holders.describe_loop_devices(number, self._points)
            yield from non_process_holders.describe_swap_files(number, self._points)
            yield from non_process_holders.describe_stacked_devices(number)
        yield from non_process_holders.describe_nfs_exports(self._points)

    def _find_mmap_holders(self) -> list[HolderProcess]:
        """Find the processes that map a file on the disk. This forks, because a hung process can block the search."""
        pids = run_with_timeout(
            MAPS_TIMEOUT_SECONDS,
            lambda: " ".join(str(u.pid) for u in process_holders.find_mmap_holders(self._criteria)),
        )
        return process_holders.identify(map(int, (pids or "").split()))

    # ------------------------------------------------------------------------------------------------ Shutting down

    def shut_down(self) -> bool:
        """Shut the file system down, which is safe only for ext4 without a swap file.

        XFS still writes when it is unmounted, and btrfs has no such call. Writes to a swap file bypass the file system.
        """
        if any(True for number in self._numbers for _ in non_process_holders.describe_swap_files(number, self._points)):
            return False
        claimed = {number for number in self._numbers if device.is_claimed(number)}
        return all(
            (EXT4_SYSFS / device.kernel_device_name(number)).exists() and self._shut_down_file_system(number)
            for number in claimed | {self._number}
        )

    def _shut_down_file_system(self, number: str) -> bool:
        """Shut the file system down through a mount point, or else through a file that a process still has open."""
        for _, read in self._enter_each_namespace():
            if any(_shut_down_file_system_at(m.point, number) for m in read() if m.device == number):
                return True
        return any(
            _shut_down_file_system_at(link, number)
            for process in self._holders
            for link in process_holders.open_file_links(process.pid, number)
        )


def _device_number_from_mounts(point: str, source: str) -> str:
    """Return the number of a device whose node is gone, taken from its entry in the mount table."""
    return next((m.device for m in mount_namespaces.mount_table() if (m.point, m.source) == (point, source)), "")


def _unmount(mount: Mount) -> int:
    """Unmount the mount if it is still the one at its mount point. It may have gone with another mount."""
    visible = process_holders.stat_link(mount.point)
    return 0 if visible is not None and visible.mount_id != mount.id else mount_namespaces.unmount(mount.point)


def _shut_down_file_system_at(path: str, number: str) -> bool:
    with suppress(OSError):
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
        try:
            device_id = os.fstat(fd).st_dev
            if f"{os.major(device_id)}:{os.minor(device_id)}" == number:
                fcntl.ioctl(fd, _FS_IOC_SHUTDOWN, struct.pack("I", 0))
                return True
        finally:
            os.close(fd)
    return False
