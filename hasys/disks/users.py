"""The processes that keep a file system in use, found by what they hold open, never by a path.

A mount id is asked for each file (statx(2)): the device number alone would also hit who uses another folder of a file
system that is mounted below the disk. The kernel answers from memory (``AT_STATX_DONT_SYNC``), also for a mount that
hangs. Process 1, this process and those that it comes from are never killed: they are named.
"""

from __future__ import annotations

import ctypes
import os
import re
import signal
import stat
import struct
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from hasys import syscalls

PROC = Path("/proc")
_AT_FDCWD, _AT_STATX_DONT_SYNC, _STATX_MNT_ID = -100, 0x4000, 0x1000
_MODE, _RDEV, _DEV, _MNT_ID = 28, 128, 136, 144
"""Where they stand in ``struct statx``: linux/stat.h."""
_SIGKILL_PENDING = 1 << (signal.SIGKILL - 1)
_libc = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True, slots=True)
class HolderCriteria:
    """What a process must have open to be in the way."""

    mount_ids: frozenset[int] = frozenset()
    """Mount ids."""
    devices: frozenset[str] = frozenset()
    """Numbers of file systems: also for mounts that are in no table any more."""
    namespaces: frozenset[str] = frozenset()
    """Mount namespaces whose mount only goes when they do."""
    raw_devices: frozenset[str] = frozenset()
    """Numbers of devices that a process has open themselves."""


@dataclass(frozen=True, slots=True)
class HolderProcess:
    """A process that is in the way. ``start_time`` tells it from a later one with the same number."""

    pid: int
    start_time: int
    name: str

    def __str__(self) -> str:
        return f"process {self.pid} ({self.name})"


@dataclass(frozen=True, slots=True)
class OpenFile:
    """A file that a process has open."""

    device: str
    mount_id: int
    raw_device: str
    """The number of the block device that it is; empty for any other file: characters have numbers of their own."""


def find_holders(criteria: HolderCriteria) -> list[HolderProcess]:
    """By process number."""
    candidates = (_match_process(int(entry.name), criteria) for entry in PROC.iterdir() if entry.name.isdecimal())
    return sorted((process for process in candidates if process is not None), key=lambda process: process.pid)


def find_mapping_holders(criteria: HolderCriteria) -> list[HolderProcess]:
    """Those that have nothing open but map a file. May wait for a process that hangs: ask last."""
    holders = []
    for entry in PROC.iterdir():
        try:
            if entry.name.isdecimal() and any(
                _matches(file, criteria) for file in _mapped_files(entry, criteria.devices)
            ):
                holders.append(_read_process(int(entry.name)))
        except (OSError, ValueError):
            continue  # it ended meanwhile
    return holders


def identify(pids: Iterable[int]) -> list[HolderProcess]:
    """The processes with these numbers that still live."""
    processes = []
    for pid in pids:
        with suppress(OSError, ValueError):
            processes.append(_read_process(pid))
    return processes


def open_file_links(pid: int, device: str) -> Iterator[str]:
    """Files below /proc that lead to what the process has open on the file system."""
    with suppress(OSError):
        for link in _proc_links(pid):
            file = stat_link(link)
            if file is not None and file.device == device:
                yield link


def protected_pids() -> frozenset[int]:
    """This process, those that it comes from, and process 1."""
    pids, pid = {1}, os.getpid()
    while pid > 1:
        pids.add(pid)
        rest = (PROC / str(pid) / "stat").read_text(errors="replace").rpartition(")")[2]
        pid = int(rest.split()[1])
    return frozenset(pids)


def kill(process: HolderProcess, criteria: HolderCriteria | None) -> None:
    """SIGKILL, if it is still that process, and still in the way; None: the first is enough."""
    try:
        pidfd = syscalls.pidfd_open(process.pid)
    except OSError:
        return
    try:
        if (
            _read_process(process.pid) if criteria is None else _match_process(process.pid, criteria)
        ) == process:  # read after the handle was taken: it is what the handle holds
            syscalls.pidfd_send_signal(pidfd, signal.SIGKILL)
    except (OSError, ValueError):
        return
    finally:
        os.close(pidfd)


def is_hung(pid: int) -> bool:
    """It was killed and waits in the kernel: it will never run another instruction of its own."""
    threads = PROC / str(pid) / "task"
    try:
        return all(_is_dead_or_hung((threads / thread / "status").read_text()) for thread in os.listdir(threads))
    except OSError:
        return False


def _is_dead_or_hung(status: str) -> bool:
    fields = dict(line.partition(":\t")[::2] for line in status.splitlines())
    state = fields.get("State", "")[:1]
    return state in ("Z", "X") or (state == "D" and bool(int(fields.get("SigPnd", "0"), 16) & _SIGKILL_PENDING))


def _match_process(pid: int, criteria: HolderCriteria) -> HolderProcess | None:
    """The process, if it is in the way."""
    try:
        if _is_in_namespace(pid, criteria) or any(_matches(file, criteria) for file in open_files(pid)):
            return _read_process(pid)
    except (OSError, ValueError):
        return None  # it ended meanwhile
    return None


def _is_in_namespace(pid: int, criteria: HolderCriteria) -> bool:
    return bool(criteria.namespaces) and os.readlink(PROC / str(pid) / "ns/mnt") in criteria.namespaces


def _matches(file: OpenFile, criteria: HolderCriteria) -> bool:
    return (
        file.mount_id in criteria.mount_ids
        or file.device in criteria.devices
        or file.raw_device in criteria.raw_devices
    )


def open_files(pid: int) -> Iterator[OpenFile]:
    """All that the process has open."""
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
    """What a link below /proc leads to, without asking its file system."""
    buffer = ctypes.create_string_buffer(256)
    if _libc.statx(_AT_FDCWD, os.fsencode(link), _AT_STATX_DONT_SYNC, _STATX_MNT_ID, buffer):
        return None
    raw, device = (":".join(map(str, struct.unpack_from("II", buffer, offset))) for offset in (_RDEV, _DEV))
    if not stat.S_ISBLK(struct.unpack_from("H", buffer, _MODE)[0]):
        raw = ""
    return OpenFile(device, struct.unpack_from("Q", buffer, _MNT_ID)[0], raw)


def _read_process(pid: int) -> HolderProcess:
    text = (PROC / str(pid) / "stat").read_text(errors="replace")
    name, _, rest = text.partition("(")[2].rpartition(")")
    return HolderProcess(pid, int(rest.split()[19]), re.sub(r"[^ -~]", "?", name))
