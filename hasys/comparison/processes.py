"""Inspect the running processes of a group, which reveal dependencies that no file names."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import islice, takewhile
from pathlib import Path

from hasys.comparison.machine import Machine, read_virtual_file
from hasys.linux import cgroup

MAX_PROCESSES, MAX_DESCRIPTORS = 40, 200
"""The number of processes, and of file descriptors in each, that are inspected. Workers resemble each other."""
_EXECUTABLE_MAPPING = re.compile(r"^\S+ r-x\S \S+ \S+ \S+ +(/.*?)(?: \(deleted\))?$", re.MULTILINE)
_UID = re.compile(r"^Uid:\s+\d+\s+(\d+)", re.MULTILINE)
_LISTEN = "0A"
_FIRST_EPHEMERAL_PORT = 32768


@dataclass(slots=True)
class ProcessUsage:
    """The things that the processes of a group use."""

    programs: set[str] = field(default_factory=set)
    libraries: set[str] = field(default_factory=set)
    uids: set[int] = field(default_factory=set)
    ports: set[int] = field(default_factory=set)
    """The TCP ports on which the processes listen."""


def find_processes(machine: Machine, cgroups: Iterable[str]) -> list[int]:
    """Return the processes in the cgroups, which are relative to the cgroup file system."""
    hierarchies = [
        point
        for point, mount in machine.mounts.items()
        if mount.type == "cgroup2" or (mount.type == "cgroup" and cgroup.LEGACY_NAME in mount.options)
    ]
    return sorted(
        {pid for path in cgroups for point in hierarchies for pid in cgroup.processes(f"{machine.root}{point}/{path}")}
    )


def inspect_processes(machine: Machine, pids: Iterable[int]) -> ProcessUsage:
    """Return what the processes use. Processes in containers are skipped, because their paths mean other files."""
    usage, sockets, seen = ProcessUsage(), set[str](), set[tuple[str, int]]()
    for pid in islice(pids, MAX_PROCESSES):
        directory = f"{machine.root}/proc/{pid}"
        with contextlib.suppress(OSError):  # The process has exited.
            program = os.readlink(f"{directory}/exe").removesuffix(" (deleted)")
            uid = int(match[1]) if (match := _UID.search(read_virtual_file(f"{directory}/status"))) else 0
            if (program, uid) in seen or not os.path.samefile(f"{directory}/root", machine.root or "/"):
                continue
            seen.add((program, uid))
            usage.programs.add(program)
            usage.uids.add(uid)
            usage.libraries.update(_EXECUTABLE_MAPPING.findall(read_virtual_file(f"{directory}/maps")))
            with os.scandir(f"{directory}/fd") as descriptors:
                for descriptor in islice(descriptors, MAX_DESCRIPTORS):
                    with contextlib.suppress(OSError):
                        sockets.add(os.readlink(descriptor.path))
    usage.libraries -= usage.programs
    listeners = list_listeners(machine) if sockets else []
    usage.ports = {
        port for port, _, inode in listeners if f"socket:[{inode}]" in sockets and port < _FIRST_EPHEMERAL_PORT
    }
    return usage


def list_listeners(machine: Machine) -> list[tuple[int, bool, str]]:
    """Return the port of each listening TCP socket, whether it listens on all addresses, and its inode."""

    def read() -> list[tuple[int, bool, str]]:
        listeners = []
        for name in ("tcp", "tcp6"):
            with contextlib.suppress(OSError), Path(f"{machine.root}/proc/net/{name}").open() as table:
                # The kernel lists the listeners first, and a busy server has very many other sockets.
                for row in takewhile(lambda row: row[3] == _LISTEN, map(str.split, islice(table, 1, None))):
                    address, _, port = row[1].partition(":")
                    listeners.append((int(port, 16), not int(address, 16), row[9]))
        return listeners

    return machine.memoize("listeners", read)
