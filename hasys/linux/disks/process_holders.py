"""Find the processes that keep a file system in use, by their open files and never by path.

The mount ID of each file is queried with statx(2). The device number alone would also match processes that use another
directory of a file system that is mounted below the disk. The kernel answers from memory (``AT_STATX_DONT_SYNC``), even
for a hung mount. Process 1, this process and its ancestors are reported but never killed.
"""

import ctypes
import os
import re
import signal
import stat
import struct
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from hasys.linux import procfs, syscalls
from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class

PROC = Path("/proc")
_AT_FDCWD, _AT_STATX_DONT_SYNC, _STATX_MNT_ID = -100, 0x4000, 0x1000
_MODE, _RDEV, _DEV, _MNT_ID = 28, 128, 136, 144
"""The offsets of these fields in ``struct statx`` (linux/stat.h)."""
_PF_EXITING = 0x4
"""The flag of a thread that has begun to exit (linux/sched.h)."""
if sys.platform != "win32":  # Commands that also run on Windows import this module.
    _SIGKILL_PENDING = 1 << (signal.SIGKILL - 1)
    _libc = ctypes.CDLL(None, use_errno=True)


@value_class
class HolderCriteria:
    """The mounts, devices and namespaces by which a process counts as keeping a disk in use."""

    mount_ids: frozenset[int] = frozenset()
    """The IDs of the mounts."""
    devices: frozenset[str] = frozenset()
    """The device numbers of file systems, which also match mounts that are no longer in any table."""
    namespaces: frozenset[str] = frozenset()
    """The mount namespaces whose mount can be removed only by ending the namespace."""
    raw_devices: frozenset[str] = frozenset()
    """The numbers of block devices that a process has opened directly."""


@value_class
class HolderProcess:
    """A process that holds the disk. ``start_time`` distinguishes it from a later process with the same PID."""

    pid: int
    start_time: int
    name: str

    def __str__(self) -> str:
        return msg("disk_holder.process", t"process {self.pid} ({self.name})")


@value_class
class OpenFile:
    """A file that a process has open."""

    device: str
    mount_id: int
    raw_device: str
    """The device number if the file is a block device, and otherwise "". Character devices are numbered separately."""


def find_holders(criteria: HolderCriteria) -> list[HolderProcess]:
    """Return the processes that match the criteria, ordered by PID."""
    candidates = (_match_process(int(entry.name), criteria) for entry in PROC.iterdir() if entry.name.isdecimal())
    return sorted((process for process in candidates if process is not None), key=lambda process: process.pid)


def find_mmap_holders(criteria: HolderCriteria) -> list[HolderProcess]:
    """Return the processes that have a matching file mapped into memory.

    This can block on a hung process, so use it only when no process has a file open.
    """
    holders = []
    for entry in PROC.iterdir():
        try:
            if entry.name.isdecimal() and any(
                _file_matches_criteria(file, criteria) for file in _mapped_files(entry, criteria.devices)
            ):
                holders.append(_read_process(int(entry.name)))
        except OSError, ValueError:
            continue  # the process has exited
    return holders


def identify(pids: Iterable[int]) -> list[HolderProcess]:
    """Return those of the processes with these PIDs that still exist."""
    processes = []
    for pid in pids:
        with suppress(OSError, ValueError):
            processes.append(_read_process(pid))
    return processes


def open_file_links(pid: int, device: str) -> Iterator[str]:
    """Yield the links under /proc that lead to the files that the process has open on this file system."""
    with suppress(OSError):
        for link in _proc_links(pid):
            file = stat_link(link)
            if file is not None and file.device == device:
                yield link


def protected_pids() -> frozenset[int]:
    """Return the PIDs that must never be killed: this process, its ancestors and process 1."""
    pids, pid = {1}, os.getpid()
    while pid > 1:
        pids.add(pid)
        rest = (PROC / str(pid) / "stat").read_text(errors="replace").rpartition(")")[2]
        pid = int(rest.split()[1])
    return frozenset(pids)


def kill(process: HolderProcess, criteria: HolderCriteria | None) -> None:
    """Send SIGKILL if the PID still belongs to the same process and that process still matches ``criteria``.

    If ``criteria`` is None, only the identity is checked.
    """
    try:
        pidfd = syscalls.pidfd_open(process.pid)
    except OSError:
        return
    try:
        if (
            _read_process(process.pid) if criteria is None else _match_process(process.pid, criteria)
        ) == process:  # checked after opening the pidfd, so the pidfd refers to this process
            syscalls.pidfd_send_signal(pidfd, signal.SIGKILL)
    except OSError, ValueError:
        return
    finally:
        os.close(pidfd)


def is_hung_after_kill(pid: int, *, or_in_exit: bool = False) -> bool:
    """Return whether the process was killed but waits in the kernel, so that it never runs its own code again.

    One that waits in its exit counts only with ``or_in_exit``, because closing its files writes their cached data.
    """
    threads = PROC / str(pid) / "task"
    try:
        return all(
            _is_dead_or_hung((thread / "status").read_text(errors="replace"))
            or (or_in_exit and _hangs_in_exit((thread / "stat").read_text(errors="replace")))
            for thread in threads.iterdir()
        )
    except OSError:
        return False


def _hangs_in_exit(stat_text: str) -> bool:
    """Return whether the thread waits while the kernel closes its files. Its SIGKILL is no longer pending then."""
    fields = stat_text.rpartition(")")[2].split()
    return fields[:1] == ["D"] and bool(int(fields[6]) & _PF_EXITING)


def _is_dead_or_hung(status: str) -> bool:
    fields = dict(line.partition(":\t")[::2] for line in status.splitlines())
    state = fields.get("State", "")[:1]
    return state in ("Z", "X") or (state == "D" and bool(int(fields.get("SigPnd", "0"), 16) & _SIGKILL_PENDING))


def _match_process(pid: int, criteria: HolderCriteria) -> HolderProcess | None:
    """Return the process if it matches the criteria, and otherwise None."""
    try:
        if _is_in_namespace(pid, criteria) or any(_file_matches_criteria(file, criteria) for file in open_files(pid)):
            return _read_process(pid)
    except OSError, ValueError:
        return None  # the process has exited
    return None


def _is_in_namespace(pid: int, criteria: HolderCriteria) -> bool:
    return bool(criteria.namespaces) and os.readlink(PROC / str(pid) / "ns/mnt") in criteria.namespaces


def _file_matches_criteria(file: OpenFile, criteria: HolderCriteria) -> bool:
    return (
        file.mount_id in criteria.mount_ids
        or file.device in criteria.devices
        or file.raw_device in criteria.raw_devices
    )


def open_files(pid: int) -> Iterator[OpenFile]:
    """Yield every file that the process has open."""
    return filter(None, map(stat_link, _proc_links(pid)))


def _proc_links(pid: int) -> Iterator[str]:
    directory = f"{PROC}/{pid}"
    yield from (f"{directory}/{name}" for name in ("cwd", "root", "exe"))
    yield from (f"{directory}/fd/{name}" for name in os.listdir(f"{directory}/fd"))


def _mapped_files(process: Path, devices: Collection[str]) -> Iterator[OpenFile]:
    visited = set()
    for line in (process / "maps").read_text(errors="replace").splitlines():
        addresses, _, _, device, inode, *_ = line.split(None, 5)
        if inode == "0" or (device, inode) in visited:
            continue
        visited.add((device, inode))
        major, minor = (int(part, 16) for part in device.split(":"))
        file = stat_link(f"{process}/map_files/{addresses}")
        if file is not None:
            yield file
        elif f"{major}:{minor}" in devices:
            yield OpenFile(f"{major}:{minor}", -1, "")


def stat_link(link: str) -> OpenFile | None:
    """Return the file that a link under /proc leads to, without accessing its file system, or None on failure."""
    buffer = ctypes.create_string_buffer(256)
    if _libc.statx(_AT_FDCWD, os.fsencode(link), _AT_STATX_DONT_SYNC, _STATX_MNT_ID, buffer):
        return None
    raw, device = (":".join(map(str, struct.unpack_from("II", buffer, offset))) for offset in (_RDEV, _DEV))
    if not stat.S_ISBLK(struct.unpack_from("H", buffer, _MODE)[0]):
        raw = ""
    if struct.unpack_from("I", buffer)[0] & _STATX_MNT_ID:
        return OpenFile(device, struct.unpack_from("Q", buffer, _MNT_ID)[0], raw)
    try:  # Before Linux 5.8, statx does not return the mount ID.
        return OpenFile(device, procfs.mount_id_at(link), raw)
    except OSError:
        return None


def _read_process(pid: int) -> HolderProcess:
    text = (PROC / str(pid) / "stat").read_text(errors="replace")
    name, _, rest = text.partition("(")[2].rpartition(")")
    return HolderProcess(pid, int(rest.split()[19]), re.sub(r"[^ -~]", "?", name))
