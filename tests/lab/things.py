"""What must be on one node at a time: the disks and programs that a manifest names, and how the kernel shows them.

A program is known by its environment, which all that it starts inherits, wherever it may have moved; one that writes
over it (nginx does, for its title) by its command line. Neither asks for a control group: what left its own counts too.

A file system is known by what the kernel shows of it as long as it has it in use, in whatever mount namespace and also
after ``umount -l``: a folder of ext4 or XFS, and that of its journal, which goes last. Nothing is opened: a device that
is open with ``O_EXCL`` cannot be mounted in that moment.
"""

from __future__ import annotations

import os
import time
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from hasys.lab.booted import UNIT

_IN_USE_PATHS = ("/sys/fs/ext4/{}", "/sys/fs/xfs/{}", "/proc/fs/jbd2/{}-8")
"""By the kernel's name of a device; 8 is the inode of an ext4's own journal."""

SETTLE_SECONDS = 2.0
"""Seconds after which a process that is no program of a group will not become one: it has got its environment."""


@dataclass(frozen=True, slots=True)
class Disk:
    """A shared disk of a group, by its path on the nodes."""

    device: str

    def __str__(self) -> str:
        return f"disk {self.device}"


@dataclass(frozen=True, slots=True)
class Program:
    """An application, database, command or unit of a group."""

    name: str
    env_entries: frozenset[bytes]
    """``NAME=value`` of its environment."""
    command: bytes = b""
    """Its command line with single spaces; empty: it is known by its environment alone."""

    def __str__(self) -> str:
        return f"program {self.name}"

    def matches(self, environment: bytes, arguments: bytes) -> bool:
        """By the texts in which the kernel shows them: each part ends with a zero."""
        entries = set(environment.split(b"\0"))
        if b"HASYS_DRILL=1" in entries:  # behind walls, on a clone of the data
            return False
        if self.env_entries <= entries:
            return True
        return bool(self.command) and self.command in arguments.replace(b"\0", b" ")


ExclusiveResource = Disk | Program


def exclusive_resources_of(manifest: str) -> Iterator[ExclusiveResource]:
    """What a manifest puts on one node at a time."""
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
    """Numbers of the folders in which this kernel shows the file system on a device: others at each mount. None when it
    was made to stop writing: it lasts, and harms nobody."""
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
    """The processes of one machine from one boot to the next, by the numbers that its own namespace gives them."""

    init: int
    """Its PID 1, as the host numbers it."""
    _first_seen: dict[str, float] = field(default_factory=dict)
    """When each was first seen."""
    _programs: dict[str, Program] = field(default_factory=dict)
    """Once a program of a group, always one: it may write over its environment."""

    def running(self, programs: Sequence[Program]) -> dict[ExclusiveResource, Collection[Hashable]]:
        """Which processes of these programs run now. Of all others only what is new is read."""
        now = time.monotonic()
        processes = defaultdict[ExclusiveResource, set[Hashable]](set)
        proc_dir = Path(f"/proc/{self.init}/root/proc")
        try:
            self._first_seen = {pid: self._first_seen.get(pid, now) for pid in os.listdir(proc_dir) if pid.isdecimal()}
        except OSError:  # its power went
            return {}
        self._programs = {pid: program for pid, program in self._programs.items() if pid in self._first_seen}
        for pid, first_seen in self._first_seen.items():
            if pid not in self._programs and now - first_seen > SETTLE_SECONDS:
                continue
            arguments = _read(proc_dir / pid / "cmdline")
            if not arguments:  # it has ended
                continue
            if pid not in self._programs:
                environment = _read(proc_dir / pid / "environ")
                program = next((p for p in programs if p.matches(environment, arguments)), None)
                if program is None:
                    continue
                self._programs[pid] = program
            processes[self._programs[pid]].add((self.init, pid))  # the next boot counts from 1 again
        return dict(processes)


def _read(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError:
        return b""
