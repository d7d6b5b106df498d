"""Record which process has a role on this node, with a lock that is released when its holder dies.

The lock file holds the PID and start time of the process. PIDs are reused, but within one boot the pair is unique. The
process with the role takes the lock itself, regardless of what started it, so a node can never run two stores, agents
or guards at the same time.
"""

import json
import os
from pathlib import Path

from hasys.linux import procfs
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.value_class import value_class
from hasys.portable import files as portable_files
from hasys.portable import host
from hasys.util.files import ensure_private_directory


class AlreadyRunning(Refused):
    """Another process on this node already has this role, such as store, agent or guard."""


@value_class
class ProcessIdentity:
    """Identifies one process, and distinguishes it from every later process with the same PID."""

    pid: int
    start_time: int
    """The start time in clock ticks after boot, which is field 22 of /proc/PID/stat."""

    @classmethod
    def of_live_process(cls, pid: int) -> ProcessIdentity | None:
        """Return the identity of the live process with this PID, or None. A zombie does not count as live."""
        start_time = host.process_start_time(pid)
        return None if start_time is None else cls(pid, start_time)

    @classmethod
    def of_child(cls, pid: int) -> ProcessIdentity:
        """Return the identity of a child that has not been reaped. Its PID is still valid even if it has exited."""
        status = procfs.stat(pid)
        assert status is not None, "a child keeps its /proc entry until it is reaped"
        return cls(pid, status.start_time)

    @property
    def alive(self) -> bool:
        return ProcessIdentity.of_live_process(self.pid) == self


@value_class
class LockRecord:
    """The content of a role's lock file."""

    process: ProcessIdentity
    starts: int
    """How many times the role has been taken, including this time."""


class RoleLock:
    """The lock that lets only one process on a node have a role, such as store, agent or guard.

    The process holds the lock for as long as it lives.
    """

    def __init__(self, run_dir: Path, role: str) -> None:
        self.role = role
        self.path = run_dir / f"{role}.pid"
        self._descriptor = -1

    def acquire(self) -> None:
        """Take the role until this process ends. Raise :class:`AlreadyRunning` if another process has it."""
        ensure_private_directory(self.path.parent)
        descriptor = portable_files.open_file(self.path, os.O_RDWR | os.O_CREAT, 0o644, follow_links=False)
        try:
            portable_files.lock(descriptor)
        except BlockingIOError:
            os.close(descriptor)
            holder = self.holder()
            description = f"pid {holder.pid}" if holder else msg("role_lock.unknown_holder", "another process")
            raise AlreadyRunning(
                msg(
                    "role_lock.already_running",
                    "the {process} of this node is already running ({holder}, {path})",
                    process=self.role,
                    holder=description,
                    path=self.path,
                )
            ) from None
        identity = ProcessIdentity.of_live_process(os.getpid())
        assert identity is not None
        record = {"pid": identity.pid, "startTime": identity.start_time, "starts": self.read_acquisition_count() + 1}
        os.ftruncate(descriptor, 0)
        portable_files.write_at(descriptor, json.dumps(record).encode() + b"\n", 0)
        self._descriptor = descriptor

    def release(self) -> None:
        """Give up the role before this process ends. Do nothing if this object has not taken it."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def holder(self) -> ProcessIdentity | None:
        """Return the live process that has the role, or None if there is none or it is still acquiring the lock."""
        return self.recorded_holder() if self.is_held() else None

    def recorded_holder(self) -> ProcessIdentity | None:
        """Return the process that took the role last, if it is alive.

        This does not touch the lock, which another process may be acquiring.
        """
        record = self.read_record()
        return record.process if record and record.process.alive else None

    def read_record(self) -> LockRecord | None:
        """Return the record of the process that took the role last, dead or alive, or None if it is unreadable."""
        try:
            raw = json.loads(self.path.read_bytes())
            record = LockRecord(ProcessIdentity(int(raw["pid"]), int(raw["startTime"])), int(raw.get("starts", 0)))
        except OSError, ValueError, KeyError, TypeError, OverflowError, RecursionError:
            return None
        return record if record.process.pid > 0 else None

    def read_acquisition_count(self) -> int:
        """Return how many times the role was taken since the run directory was created, which is usually at boot."""
        record = self.read_record()
        return record.starts if record else 0

    def is_held(self) -> bool:
        try:
            descriptor = portable_files.open_file(self.path, os.O_RDWR)
        except FileNotFoundError:
            return False
        try:
            portable_files.lock(descriptor)
        except BlockingIOError:
            return True
        else:
            return False
        finally:
            os.close(descriptor)
