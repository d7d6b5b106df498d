"""Inspect the running processes of a group, which reveal dependencies that no file names."""

import contextlib
import os
import re
import stat
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import islice, takewhile
from pathlib import Path

from hasys.comparison.machine import Machine, read_virtual_file
from hasys.comparison.requirements import Invocation
from hasys.linux import cgroup
from hasys.model.mount_table import MOUNTINFO_PATH, Mount, parse_mountinfo

MAX_PROCESSES, MAX_DESCRIPTORS = 40, 200
"""The number of processes, and of file descriptors in each, that are inspected. Workers resemble each other."""
MAX_WRITERS = 300
MAX_COMMAND_BYTES = 64 << 10
_SEARCH_VARIABLES = ("PATH", "HOME", "PYTHONPATH", "CLASSPATH", "NODE_PATH")
_EXECUTABLE_MAPPING = re.compile(r"^\S+ r-x\S \S+ \S+ \S+ +(/.*?)(?: \(deleted\))?$", re.MULTILINE)
_UID = re.compile(r"^Uid:\s+\d+\s+(\d+)", re.MULTILINE)
_PARENT = re.compile(r"^PPid:\s+(\d+)", re.MULTILINE)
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
    commands: list[Invocation] = field(default_factory=list)
    """The commands of the processes, which show where a wrapper script has led."""


def find_processes(machine: Machine, cgroups: Iterable[str]) -> list[int]:
    """Return the processes in the cgroups, which are relative to the cgroup file system."""
    return _list_members(machine.mounts.values(), cgroups, machine.root)


def list_members(cgroups: Iterable[str]) -> list[int]:
    """Return the processes in the cgroups, for a caller that has no ``Machine``."""
    return _list_members(parse_mountinfo(read_virtual_file(MOUNTINFO_PATH)), cgroups, "")


def _list_members(mounts: Iterable[Mount], cgroups: Iterable[str], root: str) -> list[int]:
    hierarchies = {
        mount.point
        for mount in mounts
        if mount.type == "cgroup2" or (mount.type == "cgroup" and cgroup.LEGACY_NAME in mount.options)
    }
    return sorted(
        {pid for path in cgroups for point in hierarchies for pid in cgroup.processes(f"{root}{point}/{path}")}
    )


def list_memory_cgroups(cgroups: Iterable[str]) -> set[int]:
    """Return the inode numbers of those of the cgroups, and of their descendants, that account for memory."""
    points = [
        mount.point
        for mount in parse_mountinfo(read_virtual_file(MOUNTINFO_PATH))
        if mount.type == "cgroup2" or (mount.type == "cgroup" and "memory" in mount.options)
    ]
    inodes = set[int]()
    for top in (top for path in cgroups for point in points for top in cgroup.expand_wildcards(f"{point}/{path}")):
        with contextlib.suppress(OSError):
            inodes |= {os.stat(directory).st_ino for directory, _, files in os.walk(top) if "memory.stat" in files}
    return inodes


def list_unit_cgroups(unit: str) -> tuple[str, ...]:
    """Return the patterns for the cgroup of a systemd unit."""
    return f"*.slice/{unit}", f"*.slice/*.slice/{unit}"


def compile_cgroups(cgroups: Iterable[str]) -> re.Pattern[str]:
    """Return a pattern that is found in /proc/PID/cgroup if the process is in one of the cgroups or below it."""
    paths = (re.escape(path.strip("/")).replace(r"\*", r"[^/\n]*").replace(r"\?", "[^/]") for path in cgroups)
    return re.compile(rf"/({'|'.join(paths) or '(?!)'})(/| \(deleted\)|$)", re.MULTILINE)


def read_uid(directory: str) -> int:
    """Return the effective user of the process with this directory in /proc, or 0 if it has exited."""
    return int(match[1]) if (match := _UID.search(read_virtual_file(f"{directory}/status"))) else 0


def inspect_writers(machine: Machine, pids: Iterable[int]) -> tuple[set[str], set[int]]:
    """Return the files that the processes have open for writing, and their users. Containers are skipped."""
    files, uids, seen = set[str](), set[int](), set[tuple[str, int]]()
    for pid in islice(pids, MAX_WRITERS):
        directory = f"{machine.root}/proc/{pid}"
        with contextlib.suppress(OSError):
            program, uid = os.readlink(f"{directory}/exe"), read_uid(directory)
            # The link is read first, because a process can have its root in a replicated directory, which may hang.
            if (program, uid) in seen or os.readlink(f"{directory}/root") != (machine.root or "/"):
                continue
            if not os.path.samefile(f"{directory}/root", machine.root or "/"):
                continue
            seen.add((program, uid))
            uids.add(uid)
            with os.scandir(f"{directory}/fd") as descriptors:
                for descriptor in islice(descriptors, MAX_DESCRIPTORS):
                    with contextlib.suppress(OSError):
                        # Standard output and standard error are logs, whatever their names are.
                        is_log, target = descriptor.name in ("1", "2"), os.readlink(descriptor.path)
                        if target[0] == "/" and not is_log and os.lstat(descriptor.path).st_mode & stat.S_IWUSR:
                            files.add(target)
    return files, uids


def inspect_processes(machine: Machine, pids: Iterable[int]) -> ProcessUsage:
    """Return what the processes use. Processes in containers are skipped, because their paths mean other files."""
    usage, sockets, seen = ProcessUsage(), set[str](), set[tuple[str, int]]()
    for pid in islice(pids, MAX_PROCESSES):
        directory = f"{machine.root}/proc/{pid}"
        with contextlib.suppress(OSError):  # The process has exited.
            program = os.readlink(f"{directory}/exe").removesuffix(" (deleted)")
            uid = read_uid(directory)
            if (program, uid) in seen or not os.path.samefile(f"{directory}/root", machine.root or "/"):
                continue
            seen.add((program, uid))
            usage.programs.add(program)
            usage.uids.add(uid)
            usage.commands.append(_read_command(machine, pid))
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


def list_main_commands(machine: Machine, cgroups: Iterable[str], launcher: re.Pattern[str]) -> list[Invocation]:
    """Return the commands of a service itself, which only launchers have started, and not those of its tools."""
    parents, launchers = dict[int, int](), set[int]()
    for pid in islice(find_processes(machine, cgroups), MAX_WRITERS):
        directory = f"{machine.root}/proc/{pid}"
        with contextlib.suppress(OSError):
            if os.readlink(f"{directory}/root") != (machine.root or "/"):
                continue
            if not os.path.samefile(f"{directory}/root", machine.root or "/"):  # It is in a container.
                continue
            if launcher.fullmatch(os.path.basename(os.readlink(f"{directory}/exe").removesuffix(" (deleted)"))):
                launchers.add(pid)
            parents[pid] = int(match[1]) if (match := _PARENT.search(read_virtual_file(f"{directory}/status"))) else 0
    main = {pid for pid, parent in parents.items() if parent not in parents}
    while added := {pid for pid, parent in parents.items() if parent in main and parent in launchers} - main:
        main |= added
    return [_read_command(machine, pid) for pid in sorted(main - launchers)[:MAX_PROCESSES]]


def _read_command(machine: Machine, pid: int) -> Invocation:
    argv, variables = (
        os.fsdecode(machine.read_bytes(f"/proc/{pid}/{name}", MAX_COMMAND_BYTES)).split("\0")
        for name in ("cmdline", "environ")
    )
    assignments = (variable.partition("=") for variable in variables)
    environment, directory = tuple((name, value) for name, _, value in assignments if name in _SEARCH_VARIABLES), ""
    with contextlib.suppress(OSError):
        directory = os.readlink(f"{machine.root}/proc/{pid}/cwd")
    return Invocation(tuple(filter(None, argv)), "", directory, environment)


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
