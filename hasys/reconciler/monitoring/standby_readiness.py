"""Check periodically whether this node could run the groups for which it is a Standby.

The results reach the leader with this node's live metrics (see :mod:`hasys.reconciler.monitoring.monitor_manager`),
and a group that fails the check is shown as not redundant. The result is only a hint. No group moves because of it, and
if this node is the only one left, the group is assigned to it anyway.
"""

import logging
from collections.abc import Awaitable, Callable, Collection, Mapping

import anyio

from hasys.api.schema.kinds import Resource
from hasys.model.log_format import escape_to_one_line
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

FULL_CHECK_SECONDS, RECHECK_SECONDS = 30.0, 5.0
"""The intervals between checks. Failed groups are rechecked sooner, since a repair may be in progress."""
MAX_TIME_FRACTION = 0.01
"""The largest fraction of time spent on full checks, which matters with a thousand groups."""
MAX_COUNTED_SECONDS = 0.1
"""The most that one group adds to that time. A wait for a disk must not put off the next check for an hour."""
DEBOUNCE_SECONDS = 0.2
"""The time for which changes are collected before a check."""
MAX_MESSAGE_CHARS = 300
"""The maximum length of the message for one group."""


PreflightCheck = Callable[[Mapping[str, Resource], Collection[str]], Awaitable[str]]
"""Returns what this node lacks to run some resources. See :meth:`hasys.resources.preflight.Preflight.check_group`."""


class StandbyReadiness:
    """Runs the preflight checks for this node's Standby groups. Call ``notify`` when specs may have changed."""

    def __init__(
        self, node: str, cache: ObjectCache, preflight: PreflightCheck, on_change: Callable[[], Awaitable[object]]
    ) -> None:
        """Create the checker. ``on_change`` is called to send :attr:`problems` to the leader immediately."""
        self.problems: Mapping[str, str] = {}
        """Maps each group that could not run here to a description of what is missing."""
        self._node = node
        self._cache = cache
        self._preflight = preflight
        self._on_change = on_change
        self._spec_version = -1
        self._wakeup = anyio.Event()
        self._is_full_check_requested = False
        self._results: dict[str, tuple[object, str]] = {}
        """Maps each group to the resource versions that were last checked, and to the problem that was found."""

    def schedule_check(self, *, has_fault: bool = False) -> None:
        """Schedule a check of whether this node could run its Standby groups, if any spec has changed.

        With ``has_fault``, the check runs in any case, so that it covers a group that the fault has just moved.
        """
        if self._cache.synced and (has_fault or self._cache.spec_version != self._spec_version):
            self._wakeup.set()

    def recheck_all(self) -> None:
        """Schedule a check of all Standby groups, because the state of this machine has changed."""
        self._is_full_check_requested = True
        self._wakeup.set()

    async def run(self) -> None:
        """Run checks until cancelled."""
        await self._wakeup.wait()
        due = anyio.current_time()
        while True:
            with anyio.move_on_after(RECHECK_SECONDS if self.problems else due - anyio.current_time()):
                await self._wakeup.wait()
                await anyio.sleep(DEBOUNCE_SECONDS)
            self._wakeup, self._spec_version = anyio.Event(), self._cache.spec_version
            started_at = anyio.current_time()
            is_requested, self._is_full_check_requested = self._is_full_check_requested, False
            problems = await self._check_groups(full=is_requested or started_at >= due)
            if started_at >= due:
                spent = min(anyio.current_time() - started_at, MAX_COUNTED_SECONDS * len(self._results))
                due = started_at + max(FULL_CHECK_SECONDS, spent / MAX_TIME_FRACTION)
            if self._cache.synced and problems != self.problems:  # A relist triggers another check.
                self.problems = problems
                await self._on_change()

    async def _check_groups(self, *, full: bool) -> dict[str, str]:
        """Check the Standby groups and return their problems.

        Unless ``full`` is set, only the groups that have changed or had a problem are checked again.
        """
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
                    problem = escape_to_one_line(await self._check_group(name, mount_points))[:MAX_MESSAGE_CHARS]
                self._results[name] = versions, problem
        return {name: problem for name, (_, problem) in self._results.items() if problem}

    async def _check_group(self, group: str, mount_points: Collection[str]) -> str:
        try:
            return await self._preflight(dict(self._cache.resources(group)), mount_points)
        except Exception:  # A mere hint must not crash the agent.
            log.exception("%s: cannot determine whether the group could run on this node", group)
            return ""

    def _is_standby_for(self, group: pb.Group) -> bool:
        assignment = group.status.assignment
        is_candidate = any(node.name == self._node for node in group.spec.nodes)
        return is_candidate and assignment.node not in ("", self._node) and not group.metadata.HasField("deleting")
