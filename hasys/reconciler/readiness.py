"""Looks now and then whether this node could run the groups that it stands by for, before it has to.

The leader hears of it with this node's live figures (:mod:`hasys.reconciler.watching`), and the group is not redundant.
It is a hint: nothing moves for it, and where this node is the only one left, the group comes all the same.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection, Mapping

import anyio

from hasys.api.schema.kinds import Resource
from hasys.model.lines import one_line
from hasys.reconciler.cache import ObjectCache
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

FULL_CHECK_SECONDS, RECHECK_SECONDS = 30.0, 5.0
"""Seconds between two looks; the latter at what is lacking, as somebody may be mending it."""
MAX_TIME_FRACTION = 0.01
"""Of the time, at most, with a thousand groups."""
DEBOUNCE_SECONDS = 0.2
"""Seconds to collect changes."""
MAX_MESSAGE_CHARS = 300
"""Characters of what is said of one group."""


PreflightCheck = Callable[[Mapping[str, Resource], Collection[str]], Awaitable[str]]
"""See :meth:`hasys.resources.lacking.Preflight.check_group`."""


class StandbyReadiness:
    """One per agent. ``notify`` when specs may have changed."""

    def __init__(
        self, node: str, cache: ObjectCache, preflight: PreflightCheck, on_change: Callable[[], Awaitable[object]]
    ) -> None:
        """``on_change``: the leader is to hear :attr:`problems` now."""
        self.problems: Mapping[str, str] = {}
        """Group -> what is lacking here."""
        self._node = node
        self._cache = cache
        self._preflight = preflight
        self._on_change = on_change
        self._spec_version = -1
        self._wakeup = anyio.Event()
        self._results: dict[str, tuple[object, str]] = {}
        """Group -> as it was when it was looked at last, and what was lacking."""

    def notify(self) -> None:
        if self._cache.synced and self._cache.spec_version != self._spec_version:
            self._wakeup.set()

    async def run(self) -> None:
        """Look until cancelled."""
        await self._wakeup.wait()
        due = anyio.current_time()
        while True:
            with anyio.move_on_after(RECHECK_SECONDS if self.problems else due - anyio.current_time()):
                await self._wakeup.wait()
                await anyio.sleep(DEBOUNCE_SECONDS)
            self._wakeup, self._spec_version = anyio.Event(), self._cache.spec_version
            started_at = anyio.current_time()
            problems = await self._check_groups(full=started_at >= due)
            if started_at >= due:
                due = started_at + max(FULL_CHECK_SECONDS, (anyio.current_time() - started_at) / MAX_TIME_FRACTION)
            if (
                self._cache.synced and problems != self.problems
            ):  # else the store is read anew, and tells when it is whole
                self.problems = problems
                await self._on_change()

    async def _check_groups(self, *, full: bool) -> dict[str, str]:
        """``full``: look at every group, not at changed ones and those that lack something alone."""
        mount_points = [
            resource.spec.mount_point
            for name in self._cache.groups
            for resource in self._cache.resources(name).values()
            if isinstance(resource, pb.SharedDisk | pb.ReplicatedVolume)
        ]
        previous, self._results = self._results, {}
        for name, group in list(self._cache.groups.items()):
            if self._is_standby_for(group):
                resources = self._cache.resources(name)
                versions = {
                    key: (resource.metadata.uid, resource.metadata.generation) for key, resource in resources.items()
                }
                checked_versions, problem = previous.get(name, (None, ""))
                if full or problem or checked_versions != versions:
                    problem = one_line(await self._check_group(name, mount_points))[:MAX_MESSAGE_CHARS]
                self._results[name] = versions, problem
        return {name: problem for name, (_, problem) in self._results.items() if problem}

    async def _check_group(self, group: str, mount_points: Collection[str]) -> str:
        try:
            return await self._preflight(dict(self._cache.resources(group)), mount_points)
        except Exception:  # a hint is worth no agent
            log.exception("%s: nobody knows whether it could run here", group)
            return ""

    def _is_standby_for(self, group: pb.Group) -> bool:
        assignment = group.status.assignment
        is_candidate = any(node.name == self._node for node in group.spec.nodes)
        return is_candidate and assignment.node not in ("", self._node) and not group.metadata.HasField("deleting")
