"""ReplicatedDirectory: the application sees the directory through the worker of this node while the group is here.

Who may serve at all is decided by the grant, and a fence aborts the file system and kills the worker. Which copies have
everything is recorded in the store (hasys/model/copyset.py), and the group goes to no other.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from hasys.directories.talk import Role
from hasys.directories.talk import State as Worker
from hasys.resources.port import CgroupTrace, Driver, ServedTrace, State, Surroundings, Trace
from hasys.resources.service import Home
from hasys.v1 import objects_pb2 as pb

NEXT_TIME = (
    "it is new, and is replicated when the group starts again, with the files that lie there: "
    "hasys stop {group}, then hasys start {group} --to {node}"
)


class Kept(Protocol):
    """The worker of the group on this node."""

    @property
    def cgroup(self) -> Path: ...

    def serves(self, path: str) -> bool:
        """Does the application see it through the worker?"""

    async def serve(self, name: str, epoch: int, show: Callable[[Worker | None, str], None]) -> str: ...

    async def close(self, name: str, *, force: bool) -> None: ...


class ReplicatedDirectory(Driver):
    """See the module."""

    def __init__(self, around: Surroundings, spec: pb.ReplicatedDirectorySpec, home: Home, kept: Kept) -> None:
        """``home``: where it is remembered that this epoch began here."""
        super().__init__(around)
        self._path = spec.path
        self._home = home
        self._kept = kept
        self._ran = False

    @property
    def was_mounted(self) -> bool:
        """Return whether programs may have files open in a mount of this directory, alive or dead."""
        return self._ran or self._kept.serves(self._path)

    def traces(self) -> tuple[Trace, ...]:
        return ServedTrace(self._path), CgroupTrace(str(self._kept.cgroup))

    async def adopt(self) -> bool:
        return self._home.is_now(self._home.remembered())

    def continues(self, earlier: Driver) -> bool:
        return isinstance(earlier, ReplicatedDirectory) and earlier._kept is self._kept and earlier._path == self._path

    async def run(self) -> None:
        self.become(State.STARTING, self.condition.message)
        await self.around.permitted()
        self._home.remember()
        place = self.around.place
        why = await self._kept.serve(place.name, place.epoch, self._show)
        self.become(State.FAILED, why)

    def _show(self, worker: Worker | None, trouble: str) -> None:
        if worker is None or worker.role not in (Role.WRITING, Role.ENDING):
            self.become(State.STARTING, trouble)
        elif self._kept.serves(self._path):
            self._ran = True
            self.become(State.RUNNING, trouble)
        else:
            self.become(State.STARTING, NEXT_TIME.format(group=self.around.place.group, node=self.around.place.node))

    async def stop(self, *, force: bool) -> None:
        await self._kept.close(self.around.place.name, force=force)
        self._home.forget()
