"""Control groups (version 2): how processes of a resource are found and killed without fail, forks included.

Layout: ``<mount>/hasys.<instance>/agent`` for the agent, ``.../groups/<group>/<resource>`` for each resource. Source of
the file names: Linux Documentation/admin-guide/cgroup-v2.rst (cgroup.kill since 5.14).
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterator
from glob import glob
from pathlib import Path

import anyio

from hasys import cgroup
from hasys.procfs import stat
from hasys.resources.port import PermanentError, TemporaryError

AGENT_DIR = "agent"
GROUPS_DIR = "groups"
REPLICAS_DIR = "copies"
"""The servers of copied databases, ``copies/<group>/<resource>``: they live on while the group is elsewhere."""
KILL_TIMEOUT_SECONDS = 5.0
"""Seconds that killed processes may take to vanish before they are named as the blocker."""
HUNG_AFTER_SECONDS = 1.0
"""Seconds in which a killed process has ended if its disk answers."""


def find_mount(mounts: Path = cgroup.MOUNTS) -> Path:
    """Where the cgroup2 file system is mounted. Raises :class:`PermanentError` without any."""
    if mount_point := cgroup.mount_point(mounts):
        return mount_point
    raise PermanentError("cgroup2 is not mounted: boot with systemd.unified_cgroup_hierarchy=1")


def node_cgroup_path(instance: str) -> Path:
    """The directory of one node's cgroups."""
    return cgroup.node_path(find_mount(), instance)


class Cgroup:
    """One directory of the cgroup file system. Its calls touch kernel memory only and do not block."""

    external_paths: tuple[str, ...] = ()
    """See :class:`CompositeCgroup`."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @property
    def procs_file(self) -> Path:
        return self.path / "cgroup.procs"

    def create(self) -> None:
        """Make it, parents included. Raises :class:`PermanentError` when the kernel refuses."""
        try:
            self.path.mkdir(parents=True, exist_ok=True)
        except OSError as e:
            raise PermanentError(f"cgroup {self.path}: {e.strerror}: run as root with a writable cgroup2") from None

    def join(self) -> None:
        """Move this process in."""
        self.create()
        try:
            self.procs_file.write_text("0")
        except OSError as e:
            raise PermanentError(f"cgroup {self.path}: cannot join: {e.strerror}") from None

    def pids(self) -> list[int]:
        """Processes in it and below, as seen from our pid namespace."""
        return cgroup.processes(self.path)

    def is_populated(self) -> bool:
        """Does any process live in it or below? A missing directory has none."""
        return cgroup.is_populated(self.path)

    def is_alive(self) -> bool:
        """Can any process in it or below run another instruction? The guard asks the same before it gives a group away:
        not one that was killed and hangs in the kernel, as its disk does not answer."""
        return cgroup.has_live_processes(self.path)

    def kill(self) -> None:
        """SIGKILL to everything in it and below, forks in progress included; stopped processes too."""
        cgroup.kill(self.path)

    async def destroy(self, timeout: float = KILL_TIMEOUT_SECONDS, *, allow_hung_after: float = math.inf) -> None:
        """Kill until nothing is left, then remove the directories. Raises :class:`TemporaryError` naming who stays.
        ``allow_hung_after``: seconds after which it is enough that nothing is :meth:`is_alive`. That does not do for whoever starts
        something on the same files.

        Sleeps in growing steps: cgroup.events announces changes by POLLPRI alone, which event loops do not offer.
        """
        started_at = anyio.current_time()
        delay = 0.0005
        while self.is_populated():
            self.kill()
            if anyio.current_time() >= started_at + allow_hung_after and not self.is_alive():
                return
            if anyio.current_time() >= started_at + timeout:
                raise TemporaryError(
                    f"killed, but still there: {', '.join(_describe_processes(self.pids())) or 'unknown process'}"
                )
            await anyio.sleep(delay)
            delay = min(delay * 2, 0.05)
        self.remove()

    def remove(self) -> None:
        """Remove the directory and those below. An inhabited one stays."""
        cgroup.remove(self.path)

    def children(self) -> Iterator[Cgroup]:
        """The cgroups right below."""
        try:
            names = sorted(entry.name for entry in os.scandir(self.path) if entry.is_dir())
        except OSError:
            return
        for name in names:
            yield Cgroup(self.path / name)


class CompositeCgroup(Cgroup):
    """A cgroup of ours together with those in which somebody else (Docker, libvirt) runs the same program. ``external_paths``:
    paths that may have wildcards; they are emptied, never made or removed."""

    def __init__(self, path: Path, external_paths: tuple[str, ...]) -> None:
        super().__init__(path)
        self.external_paths = external_paths

    def _members(self) -> list[Cgroup]:
        return [Cgroup(self.path), *(Cgroup(Path(path)) for pattern in self.external_paths for path in glob(pattern))]

    def pids(self) -> list[int]:
        return [pid for member in self._members() for pid in member.pids()]

    def is_populated(self) -> bool:
        return any(member.is_populated() for member in self._members())

    def is_alive(self) -> bool:
        return any(member.is_alive() for member in self._members())

    def kill(self) -> None:
        for member in self._members():
            member.kill()


def _describe_processes(pids: list[int]) -> Iterator[str]:
    """``123 (postgres, state D)`` for the first few."""
    for pid in pids[:5]:
        if info := stat(pid):
            yield f"process {pid} ({info.name}, state {info.state})"
