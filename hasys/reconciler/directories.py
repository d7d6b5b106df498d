"""The workers of replicated directories on this node, one for each group that may run here."""

from __future__ import annotations

import logging
from contextlib import AbstractAsyncContextManager

import anyio

from hasys.directories.door import Doorman
from hasys.model.errors import HasysError, Refused
from hasys.postgresql.port import Standing
from hasys.reconciler.copyaround import Around
from hasys.reconciler.copyworker import AGAIN, Kept
from hasys.resources.port import Permanent
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

DOOR_AGAIN = 10.0
"""Seconds until a port that another program has is tried again."""


class DirectoriesHere:
    """All of this node."""

    def __init__(self, around: Around) -> None:
        self._around = around
        self._kept: dict[str, Kept] = {}
        self._open = False

    def of(self, resource: pb.ReplicatedDirectory) -> Kept:
        """The worker for a resource."""
        group = resource.metadata.group
        if group not in self._kept:
            self._kept[group] = Kept(self._around, group)
        if not self._open:
            self._open = True
            self._around.tasks.start_soon(self._let_in)
        return self._kept[group]

    async def _let_in(self) -> None:
        """Connections of other nodes come to the agent, which hands them on."""
        here = self._around.here
        while True:
            try:
                await Doorman(here.run_dir).serve(here.addresses, here.port)
            except OSError as e:
                log.warning("TCP port %d for replicated directories: %s", here.port, e)
                await anyio.sleep(DOOR_AGAIN)

    def stand_by(self, group: str) -> None:
        """The group is not served here: its copy receives."""
        found = self._around.cache.groups.get(group)
        here = found is not None and any(node.name == self._around.here.node for node in found.spec.nodes)
        wanted = [r for r in self._around.cache.resources(group).values() if isinstance(r, pb.ReplicatedDirectory)]
        wanted = [r for r in wanted if here and not r.metadata.HasField("deleting")]
        if wanted:
            self.of(wanted[0]).follow()
        elif here and found is not None and found.metadata.HasField("deleting"):
            return  # The Active is still stopping, and the last writes of its programs must arrive here.
        elif group in self._kept:
            self._around.tasks.start_soon(self._end, self._kept.pop(group))

    def forget(self, group: str) -> None:
        """The group is served here."""
        if (kept := self._kept.get(group)) is not None:
            kept.follow()

    def is_fit(self, group: str) -> bool:
        """May the group start here without asking anybody? True as well when it has no such directories."""
        members = self._around.cache.resources(group).values()
        if not any(isinstance(r, pb.ReplicatedDirectory) and not r.metadata.HasField("deleting") for r in members):
            return True
        return group in self._kept and self._kept[group].fit

    def standing(self, group: str, name: str) -> Standing | None:
        """For monitors: how this node's copy is; None: it has none of that name."""
        kept = self._kept.get(group)
        if kept is None or all(one.metadata.name != name for one in kept.directories()):
            return None
        return kept.standing()

    async def compare(self, group: str) -> tuple[bool, str]:
        """See :meth:`Kept.compare`."""
        kept = self._kept.get(group)
        if kept is None:
            raise Refused(f"group {group} has no replicated directory here")
        return await kept.compare()

    def still(self, group: str) -> AbstractAsyncContextManager[float]:
        """See :meth:`Kept.still`."""
        kept = self._kept.get(group)
        if kept is None:
            raise Refused(f"{self._around.here.node} has no copy of the directories of {group}")
        return kept.still()

    async def withdraw(self, group: str) -> None:
        """What is left of the group here is about to be killed: nobody starts it anew meanwhile."""
        if (kept := self._kept.get(group)) is not None:
            await kept.leave()

    @staticmethod
    async def _end(kept: Kept) -> None:
        while True:
            try:
                await kept.end()
            except (HasysError, OSError, Permanent) as e:
                log.warning("%s: the worker of its directories: %s", kept.group, e)
                await anyio.sleep(AGAIN)
            else:
                return
