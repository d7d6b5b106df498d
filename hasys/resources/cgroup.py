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
from hasys.resources.port import Permanent, Temporary

AGENT = "agent"
GROUPS = "groups"
COPIES = "copies"
"""The servers of copied databases, ``copies/<group>/<resource>``: they live on while the group is elsewhere."""
KILL_DEADLINE = 5.0
"""Seconds that killed processes may take to vanish before they are named as the blocker."""
HANGS = 1.0
"""Seconds in which a killed process has ended if its disk answers."""


def find_mount(mounts: Path = cgroup.MOUNTS) -> Path:
    """Where the cgroup2 file system is mounted. Raises :class:`Permanent` without any."""
    if found := cgroup.mount(mounts):
        return found
    raise Permanent("cgroup2 is not mounted: boot with systemd.unified_cgroup_hierarchy=1")


def base_of(instance: str) -> Path:
    """The directory of one node's cgroups."""
    return cgroup.base(find_mount(), instance)


class Cgroup:
    """One directory of the cgroup file system. Its calls touch kernel memory only and do not block."""

    others: tuple[str, ...] = ()
    """See :class:`WithOthers`."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @property
    def procs_file(self) -> Path:
        return self.path / "cgroup.procs"

    def create(self) -> None:
        """Make it, parents included. Raises :class:`Permanent` when the kernel refuses."""
        try:
            self.path.mkdir(parents=True, exist_ok=True)
        except OSError as e:
            raise Permanent(f"cgroup {self.path}: {e.strerror}: run as root with a writable cgroup2") from None

    def join(self) -> None:
        """Move this process in."""
        self.create()
        try:
            self.procs_file.write_text("0")
        except OSError as e:
            raise Permanent(f"cgroup {self.path}: cannot join: {e.strerror}") from None

    def pids(self) -> list[int]:
        """Processes in it and below, as seen from our pid namespace."""
        return cgroup.processes(self.path)

    def populated(self) -> bool:
        """Does any process live in it or below? A missing directory has none."""
        return cgroup.populated(self.path)

    def alive(self) -> bool:
        """Can any process in it or below run another instruction? The guard asks the same before it gives a group away:
        not one that was killed and hangs in the kernel, as its disk does not answer."""
        return cgroup.alive(self.path)

    def kill(self) -> None:
        """SIGKILL to everything in it and below, forks in progress included; stopped processes too."""
        cgroup.kill(self.path)

    async def empty(self, within: float = KILL_DEADLINE, *, hanging: float = math.inf) -> None:
        """Kill until nothing is left, then remove the directories. Raises :class:`Temporary` naming who stays.
        ``hanging``: seconds after which it is enough that nothing is :meth:`alive`. That does not do for whoever starts
        something on the same files.

        Sleeps in growing steps: cgroup.events announces changes by POLLPRI alone, which event loops do not offer.
        """
        begun = anyio.current_time()
        step = 0.0005
        while self.populated():
            self.kill()
            if anyio.current_time() >= begun + hanging and not self.alive():
                return
            if anyio.current_time() >= begun + within:
                raise Temporary(f"killed, but still there: {', '.join(_named(self.pids())) or 'unknown process'}")
            await anyio.sleep(step)
            step = min(step * 2, 0.05)
        self.remove()

    def remove(self) -> None:
        """Remove the directory and those below. An inhabited one stays."""
        cgroup.remove(self.path)

    def children(self) -> Iterator[Cgroup]:
        """The cgroups right below."""
        try:
            names = sorted(e.name for e in os.scandir(self.path) if e.is_dir())
        except OSError:
            return
        for name in names:
            yield Cgroup(self.path / name)


class WithOthers(Cgroup):
    """A cgroup of ours together with those in which somebody else (Docker, libvirt) runs the same program. ``others``:
    paths that may have wildcards; they are emptied, never made or removed."""

    def __init__(self, path: Path, others: tuple[str, ...]) -> None:
        super().__init__(path)
        self.others = others

    def _all(self) -> list[Cgroup]:
        return [Cgroup(self.path), *(Cgroup(Path(found)) for other in self.others for found in glob(other))]

    def pids(self) -> list[int]:
        return [pid for one in self._all() for pid in one.pids()]

    def populated(self) -> bool:
        return any(one.populated() for one in self._all())

    def alive(self) -> bool:
        return any(one.alive() for one in self._all())

    def kill(self) -> None:
        for one in self._all():
            one.kill()


def _named(pids: list[int]) -> Iterator[str]:
    """``123 (postgres, state D)`` for the first few."""
    for pid in pids[:5]:
        if found := stat(pid):
            yield f"process {pid} ({found.name}, state {found.state})"
