"""The disks and programs of a manifest that must be on one node at a time, and how to detect them in the kernel.

A program is identified by its environment, which all its descendants inherit. A program that overwrites its
environment, as nginx does for its title, is identified by its command line. Neither method relies on cgroups, so a
process that has left its cgroup still counts. A process that the guard has frozen does not, nor one
that it has thawed behind a network filter.

A file system is identified by the directories that the kernel shows while it is in use, in any mount namespace and even
after ``umount -l``. These are the directory of ext4 or XFS and that of the journal, which disappears last. The device
is never opened, because it cannot be mounted while it is open with ``O_EXCL``.
"""

import ctypes
import os
import struct
import time
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import cache, lru_cache
from pathlib import Path

import yaml

from hasys.lab.booted import UNIT
from hasys.linux import cgroup, cgroup_firewall

_IN_USE_PATHS = ("/sys/fs/ext4/{}", "/sys/fs/xfs/{}", "/proc/fs/jbd2/{}-8")
"""Path templates for the kernel name of a device. 8 is the inode number of the internal journal of ext4."""

SETTLE_SECONDS = 2.0
"""The age after which a process has its final environment, and can no longer become a program of a group."""


@dataclass(frozen=True, slots=True)
class Disk:
    """A shared disk of a group, identified by its device path on the nodes."""

    device: str

    def __str__(self) -> str:
        return f"disk {self.device}"


@dataclass(frozen=True, slots=True)
class Program:
    """An application, database, command or unit of a group."""

    name: str
    env_entries: frozenset[bytes]
    """The ``NAME=value`` entries that identify the environment of the program."""
    command: bytes = b""
    """The command line, joined with single spaces. If it is empty, only the environment identifies the program."""

    def __str__(self) -> str:
        return f"program {self.name}"

    def matches(self, environment: bytes, arguments: bytes) -> bool:
        """Return whether a process belongs to this program. Both arguments are NUL-separated, as in /proc."""
        entries = set(environment.split(b"\0"))
        if b"HASYS_DRILL=1" in entries:  # A drill runs in a sandbox, on a clone of the data.
            return False
        node = next((entry.partition(b"=")[2] for entry in entries if entry.startswith(b"HASYS_NODE=")), b"")
        if b"HASYS_MIGRATION_DESTINATION=" + node in entries:  # A receive command runs beside the old holder.
            return False
        if self.env_entries <= entries:
            return True
        return bool(self.command) and self.command in arguments.replace(b"\0", b" ")


ExclusiveResource = Disk | Program


def exclusive_resources_of(manifest: str) -> Iterator[ExclusiveResource]:
    """Yield the disks and programs of a manifest that must be on one node at a time."""
    for document in filter(None, yaml.safe_load_all(manifest)):
        kind, spec, meta = document.get("kind"), document.get("spec") or {}, document.get("metadata") or {}
        name = f"{meta.get('group')}/{meta.get('name')}"
        if kind == "SharedDisk":
            yield Disk(spec["device"])
        elif kind == "SystemdUnit":
            yield Program(name, frozenset({f"{UNIT}={spec['unit']}".encode()}))
        elif kind in ("Application", "Database", "Command"):
            env_entries = {f"HASYS_GROUP={meta.get('group')}".encode(), f"HASYS_RESOURCE={meta.get('name')}".encode()}
            command = (spec.get("run") or {}).get("command") or ()
            yield Program(name, frozenset(env_entries), " ".join(command).encode())


def file_system_markers(device: str) -> Collection[int]:
    """Return the inode numbers of the kernel directories for the file system on a device. Each mount has new ones.

    The result is empty if the file system has been shut down, because it can then no longer write.
    """
    name = os.path.basename(device)
    if "shutdown" in _read(Path("/proc/fs/ext4", name, "options")).decode().split():
        return ()
    inodes = []
    for pattern in _IN_USE_PATHS:
        with suppress(OSError):
            inodes.append(os.stat(pattern.format(name)).st_ino)
    return inodes


@dataclass
class ProcessTracker:
    """The processes of one machine during one boot, identified by their PIDs in the machine's namespace."""

    init: int
    """The host PID of the machine's init process."""
    _first_seen: dict[str, float] = field(default_factory=dict)
    """The time at which each process was first seen."""
    _programs: dict[str, Program] = field(default_factory=dict)
    """The program of each matched process. A match is permanent, because a process may overwrite its environment."""

    def running(self, programs: Sequence[Program]) -> dict[ExclusiveResource, Collection[Hashable]]:
        """Return the running processes of these programs. Unrelated processes are read only while they are new."""
        now = time.monotonic()
        processes = defaultdict[ExclusiveResource, set[Hashable]](set)
        proc_dir = f"/proc/{self.init}/root/proc"  # Path objects are too slow for forty samples a second.
        is_suspended = cache(lambda path: _is_cgroup_frozen(path) or _is_cgroup_filtered(path))
        try:
            self._first_seen = {pid: self._first_seen.get(pid, now) for pid in os.listdir(proc_dir) if pid.isdecimal()}
        except OSError:  # The machine has lost power.
            return {}
        self._programs = {pid: program for pid, program in self._programs.items() if pid in self._first_seen}
        for pid, first_seen in self._first_seen.items():
            if pid not in self._programs and now - first_seen > SETTLE_SECONDS:
                continue
            arguments = _read(f"{proc_dir}/{pid}/cmdline")
            if not arguments:  # The process has exited.
                continue
            if pid not in self._programs:
                program = _find_program(tuple(programs), _read(f"{proc_dir}/{pid}/environ"), arguments)
                if program is None:
                    continue
                self._programs[pid] = program
            if not is_suspended(_read_cgroup(f"{proc_dir}/{pid}")):
                processes[self._programs[pid]].add((self.init, pid))  # PIDs restart from 1 at the next boot.
        return dict(processes)


@lru_cache(maxsize=256)
def _find_program(programs: tuple[Program, ...], environment: bytes, arguments: bytes) -> Program | None:
    return next((program for program in programs if program.matches(environment, arguments)), None)


def is_frozen(process: Path) -> bool:
    """Return whether the process is in a frozen cgroup or below one."""
    return _is_cgroup_frozen(_read_cgroup(process))


def is_filtered(process: Path) -> bool:
    """Return whether the kernel lists the filter of a stopping group for the process's cgroup or its parent."""
    return _is_cgroup_filtered(_read_cgroup(process))


def _read_cgroup(process: Path | str) -> str:
    """Return the cgroup of a process. The kernel gives the path as the lab sees it."""
    return cgroup.parse_membership(_read(f"{process}/cgroup").decode(), None)


@cache
def _list_directories(path: str) -> list[str]:
    """Return the directory of a cgroup and those of its ancestors, without the root."""
    return [f"{_cgroup_root()}{part}" for part in (Path(path), *Path(path).parents) if part.name]


def _is_cgroup_frozen(path: str) -> bool:
    return any(_read(f"{directory}/cgroup.freeze") == b"1\n" for directory in _list_directories(path))


def _is_cgroup_filtered(path: str) -> bool:
    return any(map(_has_filter, _list_directories(path)[:2]))


def _has_filter(path: str) -> bool:
    with suppress(OSError), ExitStack() as stack:
        stack.callback(os.close, directory := os.open(path, os.O_RDONLY))
        return all(cgroup_firewall.PROGRAM_NAME in _read_program_names(directory, side) for side in (0, 1))
    return False


def _read_program_names(directory: int, attach_type: int) -> list[bytes]:
    """Return the names of a cgroup's ingress (0) or egress (1) programs."""
    call, ids, names = cgroup_firewall._call_bpf, (ctypes.c_uint32 * 64)(), []
    query = struct.pack("=II8xQI", directory, attach_type, ctypes.addressof(ids), len(ids))
    call(_BPF_PROG_QUERY, ctypes.create_string_buffer(query, 64))
    for number in filter(None, ids):
        program, info = call(_BPF_PROG_GET_FD_BY_ID, struct.pack("=I", number)), ctypes.create_string_buffer(80)
        try:
            request = struct.pack("=IIQ", program, len(info), ctypes.addressof(info))
            call(_BPF_OBJ_GET_INFO_BY_FD, ctypes.create_string_buffer(request, len(request)))
        finally:
            os.close(program)
        names.append(info.raw[64:].rstrip(b"\0"))
    return names


_BPF_PROG_GET_FD_BY_ID, _BPF_OBJ_GET_INFO_BY_FD, _BPF_PROG_QUERY = 13, 15, 16
_cgroup_root = cache(cgroup.mount_point)


def _read(file: Path | str) -> bytes:
    try:
        with open(file, "rb", buffering=0) as content:
            return content.readall()
    except OSError:
        return b""
