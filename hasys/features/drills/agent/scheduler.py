"""Run drills according to the groups' schedules, and for groups that are not proven on this node yet.

Of the nodes that could take over a group, the preferred one runs a scheduled drill. All nodes decide from the same
data, so they need no coordination.
"""

import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress

import anyio

from hasys.api.schema.data_holders import has_current_replicas
from hasys.api.schema.kinds import Ref
from hasys.api.schema.proofs import ProofMethod, ProofOutcome
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds, event_time, seconds
from hasys.model.drill_options import DrillInconclusive
from hasys.model.errors import HasysError
from hasys.model.placement_records import NodeState, Phase
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.cluster.store_client import AgentReport, set_reported_prose
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

POLL_SECONDS = 60.0
"""The interval between checks for drills that are due."""
RETRY_SECONDS = 3600.0
"""The delay before a drill that could not run is tried again."""
PROOF_POLL_SECONDS = 30.0
LIMIT_SECONDS = 3600.0
FIRST_RETRY_SECONDS, MAX_RETRY_SECONDS = 300.0, 7 * 86_400.0
"""The bounds of the delay after a drill that did not pass. It grows quickly, because a drill may copy all the data."""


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


class ProofDriller:
    """Runs the automatic drills of proofs, which give way to every other drill."""

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        drill: Callable[[Sequence[str], float, bool], Awaitable[pb.DrillReport]],
        report: Callable[[AgentReport], Awaitable[Sequence[str]]],
    ) -> None:
        self._node, self._cache, self._drill, self._report = node, cache, drill, report
        self._retries: dict[str, tuple[float, float]] = {}
        """The time of the last attempt and the delay after it, by the UID of the group."""
        self._automatic: tuple[anyio.CancelScope, anyio.Event] | None = None
        self._requests = 0

    async def run(self) -> None:
        """Run drills as they become due, until cancelled."""
        while True:
            await anyio.sleep(PROOF_POLL_SECONDS)
            await self.drill_due_groups()

    async def drill_due_groups(self) -> None:
        for name in list(self._cache.groups):
            if self._requests or not self.is_due(name, anyio.current_time()):
                continue
            self._automatic = scope, ended = anyio.CancelScope(), anyio.Event()
            try:
                with scope:
                    report = await self._drill_and_record([name], LIMIT_SECONDS, HasysError)
                    await self._report(AgentReport(drills=(report,)))
            except (HasysError, OSError) as e:
                log.warning("%s: the proof is inconclusive: %s", name, e)
            finally:
                self._automatic = None
                ended.set()

    async def run_requested(self, groups: Sequence[str], timeout: float, from_backup: bool) -> pb.DrillReport:
        """Run a drill for a user or a schedule. See :meth:`DrillCoordinator.run`."""
        async with self.suspended():
            if not from_backup:
                return await self._drill_and_record(groups, timeout, DrillInconclusive)
            report = await self._drill(groups, timeout, from_backup)
            report.from_backup = any(map(self._find_monitors, report.groups))
            return report

    @asynccontextmanager
    async def suspended(self) -> AsyncIterator[None]:
        """End the automatic drill, and start none until the block exits."""
        self._requests += 1
        try:
            if self._automatic is not None:
                scope, ended = self._automatic
                scope.cancel()
                await ended.wait()
            yield
        finally:
            self._requests -= 1

    def is_due(self, name: str, now: float) -> bool:
        """Return whether this node should drill the group now."""
        group = self._cache.groups.get(name)
        if group is None or not self._cache.synced or not any(map(self._lacks_result, self._find_monitors(name))):
            return False
        status = group.status
        return (
            now >= sum(self._retries.get(group.metadata.uid, (now, 0.0)))
            and status.phase == Phase.RUNNING
            and not (status.maintenance or status.destination)
            and not self._cache.nodes.get(self._node, pb.Node()).spec.drained  # Its software may be incomplete.
            and self._node in [node.name for node in group.spec.nodes]
            and self._node not in (status.assignment.node, status.assignment.previous_node)
            and has_current_replicas(group, self._cache.resources(name).values(), self._node)
        )

    def _lacks_result(self, monitor: pb.Monitor) -> bool:
        status = monitor.status.proof
        if not (monitor.spec.proof.automatic and status.passing):
            return False
        if (result := status.results.get(self._node)) is None:
            return self._node != status.first_node
        if result.outcome == ProofOutcome.FAILED:  # A drill cannot see everything that makes a real move fail.
            return result.method == ProofMethod.DRILL
        return result.outcome == ProofOutcome.INCONCLUSIVE or result.generation != monitor.metadata.generation

    def _find_monitors(self, group: str) -> list[pb.Monitor]:
        return [monitor for monitor in self._cache.monitors(group).values() if monitor.spec.HasField("proof")]

    async def _drill_and_record(
        self, groups: Sequence[str], timeout: float, inconclusive: type[HasysError]
    ) -> pb.DrillReport:
        """Run a drill, and postpone the next automatic one. Report an error of the type ``inconclusive``."""
        try:
            report = await self._drill(groups, timeout, False)
        except inconclusive as e:
            self._postpone(groups, has_result=False)
            if names := [name for name in groups if self._find_monitors(name)]:
                report = pb.DrillReport(groups=names, inconclusive=True)
                set_reported_prose(report, trouble=str(e))
                with suppress(HasysError):
                    await self._report(AgentReport(drills=(report,)))
            raise
        self._postpone(groups, has_result=not report.trouble)
        return report

    def _postpone(self, groups: Sequence[str], *, has_result: bool) -> None:
        """Delay the next drill. Even after a pass, the result needs a moment to reach the cache."""
        for uid in (self._cache.groups[name].metadata.uid for name in groups if name in self._cache.groups):
            _, last = self._retries.get(uid, (0.0, 0.0))
            delay = PROOF_POLL_SECONDS if has_result else min(max(FIRST_RETRY_SECONDS, 4 * last), MAX_RETRY_SECONDS)
            self._retries[uid] = anyio.current_time(), delay
