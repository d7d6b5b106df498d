"""Read information about processes and the current boot from ``/proc``."""

import os
from pathlib import Path
from typing import NamedTuple


class ProcessStat(NamedTuple):
    """Fields of ``/proc/PID/stat``. PIDs are reused, but within one boot the PID and start time together are unique."""

    name: str
    state: str
    """The state letter, such as R, S or D. Z and X mean that the process has exited."""
    start_time: int
    """The start time in clock ticks after boot."""
    parent: int
    cpu_ticks: int
    """The CPU time of all threads in clock ticks."""

    @property
    def is_alive(self) -> bool:
        return self.state not in "ZX"


def stat(pid: int) -> ProcessStat | None:
    """Return the status of a process, or None if it does not exist, even as a zombie."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace")
    except OSError:
        return None
    name, _, rest = text.partition("(")[2].rpartition(") ")  # a name may contain any character
    fields = rest.split()
    return ProcessStat(name, fields[0], int(fields[19]), int(fields[1]), int(fields[11]) + int(fields[12]))


def started_at(pid: int) -> int | None:
    """Return the start time of a live process, or None if there is no such process."""
    status = stat(pid)
    return status.start_time if status is not None and status.is_alive else None


def process_tree(pid: int) -> list[int]:
    """Return a process and its descendants, parents first."""
    tree = [pid]
    for parent in tree:
        tree += {int(child) for text in _read_threads(parent, "children") for child in text.split()} - set(tree)
    return tree


def activity(pid: int) -> list[str]:
    """Return a value that changes whenever a process runs: the CPU times and context switches of its threads."""
    times = [ticks for text in _read_threads(pid, "stat") for ticks in text.rpartition(") ")[2].split()[11:13]]
    return times + [line for text in _read_threads(pid, "status") for line in text.split("\n") if "ctxt_" in line]


def _read_threads(pid: int, name: str) -> list[str]:
    try:
        return [read_value(f"/proc/{pid}/task/{thread}/{name}") for thread in os.listdir(f"/proc/{pid}/task")]
    except OSError:
        return []


def read_value(path: Path | str) -> str:
    """Return the stripped content of a kernel file, or "" if it cannot be read."""
    try:
        return Path(path).read_text("utf-8", "replace").strip()
    except OSError:
        return ""


def boot_id() -> str:
    """Return the ID of the machine's current boot, which changes with every boot."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def has_capability(number: int) -> bool:
    """Return whether this process has the capability with this number (see capabilities(7))."""
    return bool(int(read_value("/proc/self/status").partition("CapEff:")[2].split()[0], 16) >> number & 1)


def mount_id(descriptor: int) -> int:
    """Return the ID in the mount table of the mount in which a file was opened. Raises ``OSError``."""
    with open(f"/proc/self/fdinfo/{descriptor}", "rb", buffering=0) as file:
        return int(file.read(256).partition(b"mnt_id:")[2].split()[0])


def mount_id_at(path: str) -> int:
    """Return the ID in the mount table of the mount that a path leads to. Raises ``OSError``."""
    descriptor = os.open(path, os.O_PATH | os.O_CLOEXEC)
    try:
        return mount_id(descriptor)
    finally:
        os.close(descriptor)
