"""Track and kill the processes of a resource, including their forks, with control groups.

The agent runs in ``<mount>/hasys.<instance>/agent``, and each resource in ``.../groups/<group>/<resource>``.
:mod:`hasys.linux.cgroup` chooses the hierarchy.
"""

import math
import os
from collections.abc import Iterator
from glob import glob
from pathlib import Path

from hasys.linux import cgroup
from hasys.linux.procfs import stat
from hasys.model.coded_messages import join_texts, msg
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.util.waiting import Attempts

AGENT_DIR = "agent"
GROUPS_DIR = "groups"
KEPT_DIR = "kept"
"""The cgroup of programs that the user's scripts start and stop. hasys never kills it."""
REPLICAS_DIR = "copies"
"""The directory for replica processes, ``copies/<group>/<resource>``.

They keep running while the group is elsewhere.
"""
KILL_TIMEOUT_SECONDS = 5.0
"""The time that killed processes may take to exit before they are reported as the blocker."""
HUNG_AFTER_SECONDS = 1.0
"""The time within which a killed process exits if its disk responds."""


def find_mount(mounts: Path = cgroup.MOUNTS) -> Path:
    """Return the mount point of the cgroup hierarchy. Raise :class:`PermanentError` if there is none."""
    if mount_point := cgroup.mount_point(mounts):
        return mount_point
    raise PermanentError(
        msg("application.cgroup2_not_mounted", "cgroup2 is not mounted; boot with systemd.unified_cgroup_hierarchy=1")
    )


def node_cgroup_path(instance: str) -> Path:
    """Return the directory that holds the cgroups of one node."""
    return cgroup.node_path(find_mount(), instance)


class Cgroup:
    """A directory of the cgroup file system. Its operations touch only kernel memory and do not block."""

    external_paths: tuple[str, ...] = ()
    """The external cgroups of a :class:`CompositeCgroup`. A plain cgroup has none."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @property
    def procs_file(self) -> Path:
        return self.path / "cgroup.procs"

    def create(self) -> None:
        """Create the cgroup and its parents. Raise :class:`PermanentError` if the kernel refuses."""
        try:
            self.path.mkdir(parents=True, exist_ok=True)
        except FileExistsError, NotADirectoryError:
            raise PermanentError(
                msg(
                    "application.cgroup_name_reserved",
                    "cannot create cgroup {path}, because cgroup v1 reserves the name 'tasks'; rename the group or "
                    "the resource",
                    path=self.path,
                )
            ) from None
        except OSError as e:
            raise PermanentError(
                msg(
                    "application.cgroup_create_failed",
                    "cannot create cgroup {path}: {error}; run as root with a writable cgroup2",
                    path=self.path,
                    error=e.strerror,
                )
            ) from None

    def add_current_process(self) -> None:
        """Move this process into the cgroup."""
        self.create()
        try:
            self.procs_file.write_text("0")
        except OSError as e:
            raise PermanentError(
                msg(
                    "application.cgroup_join_failed",
                    "cannot join cgroup {path}: {error}",
                    path=self.path,
                    error=e.strerror,
                )
            ) from None

    def pids(self) -> list[int]:
        """Return the processes in the cgroup and its descendants, as seen from our PID namespace."""
        return cgroup.processes(self.path)

    def is_populated(self) -> bool:
        """Return whether the cgroup or a descendant contains a process. A missing directory contains none."""
        return cgroup.is_populated(self.path)

    def is_alive(self) -> bool:
        """Return whether any process in the cgroup or its descendants can still execute an instruction.

        A killed process that hangs in the kernel on an unresponsive disk cannot. The guard applies the same test before
        it releases a group.
        """
        return cgroup.has_live_processes(self.path)

    def kill(self) -> None:
        """Send SIGKILL to every process in the cgroup and its descendants, including stopped and forking ones."""
        cgroup.kill(self.path)

    async def destroy(self, timeout: float = KILL_TIMEOUT_SECONDS, *, allow_hung_after: float = math.inf) -> None:
        """Kill processes until none is left, then remove the directories.

        Raise :class:`TemporaryError` with the remaining processes after ``timeout`` seconds. After ``allow_hung_after``
        seconds, return as soon as :meth:`is_alive` is false. That is not sufficient for a caller that is about to start
        something on the same files.

        The method polls with increasing delays, because cgroup.events signals changes only through POLLPRI, which event
        loops do not support.
        """
        async for elapsed in Attempts(timeout, 0.05, first_interval=0.0005):
            if not self.is_populated():
                self.remove()
                return
            self.kill()
            if elapsed >= allow_hung_after and not self.is_alive():
                return
        raise TemporaryError(
            msg(
                "application.survived_kill",
                "still present after SIGKILL: {processes}",
                processes=join_texts(", ", _describe_processes(self.pids()))
                or msg("application.unknown_process", "unknown process"),
            )
        )

    def remove(self) -> None:
        """Remove the directory and its descendants, except those that contain processes."""
        cgroup.remove(self.path)

    def children(self) -> Iterator[Cgroup]:
        """Yield the direct children of the cgroup."""
        try:
            names = sorted(entry.name for entry in os.scandir(self.path) if entry.is_dir())
        except OSError:
            return
        for name in names:
            yield Cgroup(self.path / name)


class CompositeCgroup(Cgroup):
    """One of our cgroups, together with those in which another service (Docker, libvirt) runs the same program.

    ``external_paths`` may contain wildcards. The processes in those cgroups are killed, but the cgroups are never
    created or removed.
    """

    def __init__(self, path: Path, external_paths: tuple[str, ...]) -> None:
        super().__init__(path)
        self.external_paths = external_paths

    def _member_cgroups(self) -> list[Cgroup]:
        return [Cgroup(self.path), *(Cgroup(Path(path)) for pattern in self.external_paths for path in glob(pattern))]

    def pids(self) -> list[int]:
        return [pid for member in self._member_cgroups() for pid in member.pids()]

    def is_populated(self) -> bool:
        return any(member.is_populated() for member in self._member_cgroups())

    def is_alive(self) -> bool:
        return any(member.is_alive() for member in self._member_cgroups())

    def kill(self) -> None:
        for member in self._member_cgroups():
            member.kill()


def _describe_processes(pids: list[int]) -> Iterator[str]:
    """Yield a description such as ``process 123 (postgres, state D)`` for each of the first five processes."""
    for pid in pids[:5]:
        if info := stat(pid):
            yield msg(
                "application.process_with_state",
                "process {pid} ({name}, state {process_state})",
                pid=pid,
                name=info.name,
                process_state=info.state,
            )
