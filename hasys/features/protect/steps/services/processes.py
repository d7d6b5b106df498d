"""Read from /proc what the processes of a service run, write and listen on."""

import os
import stat
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, fields
from pathlib import Path

from hasys.linux import procfs
from hasys.linux.listening_sockets import read_listening_sockets
from hasys.model.service_protection import Listener
from hasys.model.unit_status import UnitStatus
from hasys.resources.application.cgroup import find_mount

PIDS_PROPERTY = "OfferedPIDs"
"""Lists the processes in the status of a unit that is yet to be generated."""
_DELETED = " (deleted)"


@dataclass(slots=True)
class ProcessFacts:
    """The combined facts about several processes."""

    names: list[str] = field(default_factory=list)
    arguments: list[str] = field(default_factory=list)
    executables: set[str] = field(default_factory=set)
    libraries: set[str] = field(default_factory=set)
    working_directories: set[str] = field(default_factory=set)
    written_files: set[str] = field(default_factory=set)
    uids: set[int] = field(default_factory=set)
    gids: set[int] = field(default_factory=set)
    sockets: set[int] = field(default_factory=set)
    """The inodes of the sockets."""


def list_unit_processes(status: UnitStatus) -> list[int]:
    """Return the processes in the cgroup of a unit and in the cgroups below it."""
    if status[PIDS_PROPERTY]:
        return sorted(map(int, status.get_list(PIDS_PROPERTY)))
    cgroup = status["ControlGroup"].lstrip("/")
    files = (find_mount() / cgroup).rglob("cgroup.procs") if cgroup else ()
    return sorted(int(pid) for file in files for pid in procfs.read_value(file).split())


def inspect_processes(pids: Iterable[int]) -> ProcessFacts:
    """Return the facts about the processes. A process that exits meanwhile is skipped."""
    facts = ProcessFacts()
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):
            _inspect_process(pid, facts)
    return facts


def merge_facts(items: Iterable[ProcessFacts]) -> ProcessFacts:
    """Return the facts about several services together."""
    merged = ProcessFacts()
    for item in items:
        for name in (member.name for member in fields(merged)):
            values = getattr(merged, name)
            (values.extend if isinstance(values, list) else values.update)(getattr(item, name))
    return merged


def _inspect_process(pid: int, facts: ProcessFacts) -> None:
    directory = Path(f"/proc/{pid}")
    facts.executables.add(os.readlink(directory / "exe").removesuffix(_DELETED))
    facts.names.append(procfs.read_value(directory / "comm"))
    facts.arguments += os.fsdecode((directory / "cmdline").read_bytes()).split("\0")
    facts.working_directories.add(os.readlink(directory / "cwd"))
    for line in (directory / "status").read_text(errors="replace").splitlines():
        if line.startswith(("Uid:", "Gid:")):
            (facts.uids if line[0] == "U" else facts.gids).add(int(line.split()[2]))
    for line in os.fsdecode((directory / "maps").read_bytes()).splitlines():
        _, permissions, *_, path = line.split(maxsplit=5)
        if path.startswith("/") and "x" in permissions:
            facts.libraries.add(path.removesuffix(_DELETED))
        elif path.startswith("/") and permissions == "rw-s" and not path.endswith(_DELETED):
            facts.written_files.add(path)
    for target, is_writable in _read_descriptors(pid):
        if target.startswith("socket:["):
            facts.sockets.add(int(target.removeprefix("socket:[")[:-1]))
        elif is_writable:
            facts.written_files.add(target)


def _read_descriptors(pid: int) -> Iterator[tuple[str, bool]]:
    """Yield the target of each descriptor of a process, and whether it writes to a file that still has a name.

    The files themselves are not accessed, because one may be on a file system that hangs.
    """
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            target = os.readlink(link)
            is_file = target.startswith("/") and not target.endswith(_DELETED)
            yield target, is_file and bool(link.lstat().st_mode & stat.S_IWUSR)


def list_written_files(excluded_pids: Collection[int]) -> Iterator[tuple[str, str]]:
    """Yield the program name and the path of every file that the other processes have open for writing."""
    for pid in {int(name) for name in os.listdir("/proc") if name.isdecimal()} - set(excluded_pids):
        with suppress(OSError):
            name = procfs.read_value(f"/proc/{pid}/comm")
            # The paths of a container, such as its /var/lib/mysql, are not those of this machine.
            if os.readlink(f"/proc/{pid}/root") != "/" or os.path.samefile(f"/proc/{pid}/root", "/"):
                yield from ((name, target) for target, is_writable in _read_descriptors(pid) if is_writable)


def find_listeners(sockets: Collection[int]) -> tuple[Listener, ...]:
    """Return those of the sockets that wait for clients.

    A UDP socket on an ephemeral port is left out, because programs open such sockets for their own requests.
    """
    low, high = map(int, procfs.read_value(Path("/proc/sys/net/ipv4/ip_local_port_range")).split())
    listeners = set()
    for protocol, host, port, inode in read_listening_sockets():
        if inode in sockets and (protocol == "tcp" or not low <= port <= high):
            listeners.add(Listener(protocol, port, host))
    return tuple(sorted(listeners))
