"""The files that tell a node's agent that dpkg is running.

The dpkg hook (:mod:`hasys.cli.package_hook`) creates one file for dpkg and one for its front end, such as apt. A file
is named after its process and counts only while that process lives, so a hold ends even if dpkg is killed.
"""

import fcntl
import os
import struct
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from hasys.linux import procfs
from hasys.util.files import PUBLIC_MODE, replace_file
from hasys.util.role_lock import ProcessIdentity

_FLOCK_STRUCT = "hhqqi"
_RPM_LOCKS = ("/var/lib/rpm/.rpm.lock", "/usr/lib/sysimage/rpm/.rpm.lock")
_DNF_LOCKS = ("/var/lib/dnf/rpmdb_lock.pid", "/var/cache/dnf/download_lock.pid", "/var/cache/dnf/metadata_lock.pid")
"""Each has the PID of its holder, and counts for as long as that process exists."""


def find_frontend() -> list[int]:
    """Return the PID of the program, such as apt, that holds the lock of dpkg's front ends, or no PID."""
    return _find_holder(Path(os.environ.get("DPKG_ADMINDIR", "/var/lib/dpkg"), "lock-frontend"))


def find_rpm() -> list[int]:
    """Return the PIDs of the programs that hold a lock of rpm or dnf."""
    pids = [pid for file in _RPM_LOCKS for pid in _find_holder(Path(file))]
    pids += (int(pid) for pid in map(procfs.read_value, _DNF_LOCKS) if pid.isdecimal() and procfs.stat(int(pid)))
    return list(dict.fromkeys(pids))


def _find_holder(lock: Path) -> list[int]:
    try:
        with lock.open("rb") as file:
            reply = fcntl.fcntl(file, fcntl.F_GETLK, struct.pack(_FLOCK_STRUCT, fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))
    except OSError:
        return []
    lock_type, *_, pid = struct.unpack(_FLOCK_STRUCT, reply)
    return [pid] if lock_type != fcntl.F_UNLCK and pid > 0 else []


class PackageHolds:
    """The holds in one node's run directory."""

    def __init__(self, run_dir: Path) -> None:
        self._directory = run_dir / "package-holds"

    def add(self, pids: Iterable[int]) -> None:
        """Create or renew the holds of these processes. Raises ``OSError``."""
        self._directory.mkdir(exist_ok=True)
        for process in filter(None, map(ProcessIdentity.of_live_process, pids)):
            file = self._directory / f"{process.pid}-{process.start_time}"
            replace_file(file, str(time.monotonic()).encode(), PUBLIC_MODE, durable=False)

    def release(self, pids: Iterable[int] = ()) -> None:
        """Remove the holds of these processes and of all processes that have exited. Raises ``OSError``."""
        released = set(pids)
        for process, file in self._files().items():
            if process.pid in released or not process.alive:
                file.unlink(missing_ok=True)

    def age(self) -> float | None:
        """Return the seconds since the newest hold of a live process was made, or None if there is no such hold."""
        ages = []
        for process, file in self._files().items():
            with suppress(OSError, ValueError):  # The hook has just removed the file.
                if process.alive:
                    ages.append(time.monotonic() - float(file.read_text()))
        return min(ages, default=None)

    def pids(self) -> list[int]:
        """Return the processes that have a hold, including those that have exited."""
        return [process.pid for process in self._files()]

    def is_abandoned(self) -> bool:
        """Return whether holds are left although all of their processes have exited."""
        processes = self._files()
        return bool(processes) and not any(process.alive for process in processes)

    def _files(self) -> dict[ProcessIdentity, Path]:
        try:
            names = os.listdir(self._directory)
        except OSError:
            return {}
        numbers = ((name, *name.partition("-")[::2]) for name in names)
        return {
            ProcessIdentity(int(pid), int(start_time)): self._directory / name
            for name, pid, start_time in numbers
            if pid.isdecimal() and start_time.isdecimal()
        }
