"""Run drills according to the groups' schedules.

Of the nodes that could take over a group, the preferred one runs the drill. All nodes decide from the same data, so
they need no coordination.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence

import anyio

from hasys.api.schema.kinds import Ref
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds, event_time, seconds
from hasys.model.errors import HasysError
from hasys.model.placement_records import NodeState, Phase
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import AgentReport
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 60.0
"""The interval between checks for drills that are due."""
RETRY_SECONDS = 3600.0
"""The delay before a drill that could not run is tried again."""


class DrillScheduler:
    """Runs the scheduled drills of the groups for which this node is the preferred Standby.

    For ``drill`` and ``report``, see :class:`hasys.reconciler.host.delegated_operations.CommandExecutor`. For
    ``record_event``, see :class:`hasys.reconciler.cluster.batched_report_sender.Reporter`.
    """

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        drill: Callable[[Sequence[str], float, bool], Awaitable[pb.DrillReport]],
        report: Callable[[AgentReport], Awaitable[Sequence[str]]],
        record_event: Callable[[str, Ref, int, str, float | None], None],
    ) -> None:
        self._node, self._cache = node, cache
        self._drill, self._report, self._record_event = drill, report, record_event
        self._attempted_at: dict[str, float] = {}

    async def run(self) -> None:
        """Run drills as they become due, until cancelled."""
        while True:
            await anyio.sleep(POLL_SECONDS)
            for group in list(self.due_groups(time.time())):
                await self._run_drill(group)

    def due_groups(self, now: float) -> Iterator[pb.Group]:
        """Yield the groups that this node should drill now."""
        for name, group in self._cache.groups.items() if self._cache.synced else ():
            last = group.status.drill.began if group.status.drill.HasField("began") else group.metadata.created
            is_due = group.spec.HasField("drill") and now >= last.seconds + seconds(group.spec.drill.every)
            was_attempted = now < self._attempted_at.get(name, -RETRY_SECONDS) + RETRY_SECONDS
            if (
                is_due
                and not was_attempted
                and group.status.phase == Phase.RUNNING
                and self._preferred_standby(group) == self._node
            ):
                yield group

    def _preferred_standby(self, group: pb.Group) -> str:
        holder = group.status.assignment.node
        ready = [
            candidate for candidate in group.spec.nodes
            if candidate.name != holder and candidate.name in self._cache.nodes
            and self._cache.nodes[candidate.name].status.state == NodeState.READY
        ]  # fmt: skip
        return min(ready, key=lambda candidate: (-candidate.priority, candidate.name)).name if ready else ""

    async def _run_drill(self, group: pb.Group) -> None:
        name = group.metadata.name
        self._attempted_at[name] = time.time()
        try:
            schedule = group.spec.drill
            result = await self._drill([name], duration_field_seconds(schedule, "limit"), schedule.from_backup)
            if not result.HasField("began"):
                result.began.CopyFrom(event_time())
            await self._report(AgentReport(drills=(result,)))
        except HasysError as e:  # The status shows that the drill is overdue.
            log.warning("%s: the drill did not run: %s", name, e)
            return
        self._attempted_at.pop(name)
        reason, took = ("DrillFailed", None) if result.trouble else ("DrillPassed", seconds(result.took))
        self._record_event(
            reason, Ref("Group", "", name), group.status.assignment.epoch, get_prose(result, "trouble"), took
        )
