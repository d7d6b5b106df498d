"""Which process has a role of this node: a lock that dies with its holder, its pid, and the start time that proves it.

Pids are reused; pid and start time together are not (within one boot). The lock is taken by the process that has the
role, whoever started it, so that two stores, agents or guards of one node can never run beside each other.
"""

from __future__ import annotations

import fcntl
import json
import os
from dataclasses import dataclass
from pathlib import Path

from hasys import procfs
from hasys.files import ensure_private_directory
from hasys.model.errors import Refused


class AlreadyRunning(Refused):
    """Another process has this role."""


@dataclass(frozen=True, slots=True)
class ProcessIdentity:
    """One process, told apart from every later one with the same pid."""

    pid: int
    start_time: int
    """Clock ticks after boot, field 22 of /proc/PID/stat."""

    @classmethod
    def of(cls, pid: int) -> ProcessIdentity | None:
        """The living process with this pid, or None. A zombie does not live."""
        start_time = procfs.started_at(pid)
        return None if start_time is None else cls(pid, start_time)

    @classmethod
    def of_child(cls, pid: int) -> ProcessIdentity:
        """A child of this process that nobody has waited for: it is itself although it may have ended."""
        status = procfs.stat(pid)
        assert status is not None, "its entry stays until somebody waits for it"
        return cls(pid, status.start_time)

    @property
    def alive(self) -> bool:
        return ProcessIdentity.of(self.pid) == self


@dataclass(frozen=True, slots=True)
class LockRecord:
    """A role that was taken."""

    process: ProcessIdentity
    starts: int
    """How often it was taken, this time included."""


class RoleLock:
    """Held by the process itself for as long as it lives."""

    def __init__(self, run_dir: Path, role: str) -> None:
        self.role = role
        self.path = run_dir / f"{role}.pid"
        self._descriptor = -1

    def acquire(self) -> None:
        """Become the one with this role, until the process ends. Raises :class:`AlreadyRunning`."""
        ensure_private_directory(self.path.parent)
        descriptor = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o644)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            holder = self.holder()
            description = f"pid {holder.pid}" if holder else "another process"
            raise AlreadyRunning(f"the {self.role} of this node runs already ({description}, {self.path})") from None
        identity = ProcessIdentity.of(os.getpid())
        assert identity is not None
        record = {"pid": identity.pid, "startTime": identity.start_time, "starts": self.starts() + 1}
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, json.dumps(record).encode() + b"\n", 0)
        self._descriptor = descriptor

    def holder(self) -> ProcessIdentity | None:
        """The living process that has the role; None also while it is just taking it."""
        return self.recorded_holder() if self.is_held() else None

    def recorded_holder(self) -> ProcessIdentity | None:
        """The living process that took the role last. Does not touch the lock, which a process may just be taking."""
        record = self.read_record()
        return record.process if record and record.process.alive else None

    def read_record(self) -> LockRecord | None:
        """What the process that took the role last wrote, dead or alive; None: nothing that can be read."""
        try:
            raw = json.loads(self.path.read_bytes())
            record = LockRecord(ProcessIdentity(int(raw["pid"]), int(raw["startTime"])), int(raw.get("starts", 0)))
        except (OSError, ValueError, KeyError, TypeError, OverflowError, RecursionError):
            return None
        return record if record.process.pid > 0 else None

    def starts(self) -> int:
        """How often the role was taken since the run directory was made: at boot, on most systems."""
        record = self.read_record()
        return record.starts if record else 0

    def is_held(self) -> bool:
        try:
            descriptor = os.open(self.path, os.O_RDWR | os.O_CLOEXEC)
        except FileNotFoundError:
            return False
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        else:
            return False
        finally:
            os.close(descriptor)
