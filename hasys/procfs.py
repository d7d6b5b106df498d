"""What the kernel says of one process in ``/proc/PID/stat``, and of its own start."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple


class ProcessStat(NamedTuple):
    """Pids are reused; pid and start time together are not, within one boot."""

    name: str
    state: str
    """R, S, D, ...; Z and X: it has ended."""
    start_time: int
    """Clock ticks after boot."""
    parent: int

    @property
    def is_alive(self) -> bool:
        return self.state not in "ZX"


def stat(pid: int) -> ProcessStat | None:
    """None when there is no such process, not even an ended one."""
    try:
        text = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace")
    except OSError:
        return None
    name, _, rest = text.partition("(")[2].rpartition(") ")  # a name may hold any character
    fields = rest.split()
    return ProcessStat(name, fields[0], int(fields[19]), int(fields[1]))


def started_at(pid: int) -> int | None:
    """Start time of a living process; None: there is none."""
    status = stat(pid)
    return status.start_time if status is not None and status.is_alive else None


def read_value(path: Path | str) -> str:
    """A file in which the kernel tells something; empty when it cannot be read."""
    try:
        return Path(path).read_text("utf-8", "replace").strip()
    except OSError:
        return ""


def boot_id() -> str:
    """Of this machine, another one after each start."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def has_capability(number: int) -> bool:
    """Has this process the capability that capabilities(7) numbers so?"""
    return bool(int(read_value("/proc/self/status").partition("CapEff:")[2].split()[0], 16) >> number & 1)
