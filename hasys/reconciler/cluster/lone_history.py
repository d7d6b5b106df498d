"""Record on one of two nodes what a leader would record, while there is none.

These events only inform people. With a witness, the other side may have a leader, and tells the story itself.

See docs/development/architecture/recovery.md.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping

import anyio

from hasys.api.schema.kinds import Ref
from hasys.api.schema.protobuf_time_conversion import seconds
from hasys.guard.client import OverrideReport
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.event_catalog import PEER_REASONS
from hasys.model.farm_names import is_instance
from hasys.model.placement_records import NodeState, Phase
from hasys.reconciler.cluster.batched_report_sender import Reporter, build_event
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.guard.connection import GuardConnection
from hasys.reconciler.state_sender_base import ChangeSender
from hasys.util.group_state_files import GroupState
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

MIN_SILENCE_SECONDS = 2.0
"""A store that has just started has no connections yet, so the guard must have missed the peer for this long too."""
MIN_LEADERLESS_SECONDS = 5.0
"""The time for which the store must have missed the peer instead, if the guard hears it through the arbiter."""
MIN_POLL_SECONDS, MAX_POLL_SECONDS = 0.25, 2.0
_START_REASONS = ("FailoverStarted", "RestartOnNode")
_PHASES_BEFORE_RUNNING = (Phase.STOPPING, Phase.FAILING_OVER, Phase.STARTING)


class LoneHistory(ChangeSender):
    """Turns takeovers, the states of this node's groups, and the loss and return of the peer into events.

    Call ``schedule_send`` when the guard gains or loses its leader. ``states`` come from an earlier agent.
    """

    def __init__(
        self,
        node: str,
        cache: ObjectCache,
        guard: GuardConnection,
        reporter: Reporter,
        fetch_status: Callable[[], Awaitable[api.StatusResponse]],
        is_pair: Callable[[], bool],
        states: Mapping[str, GroupState],
    ) -> None:
        super().__init__("cannot tell whether the other node is lost")
        self._node, self._cache, self._guard, self._reporter = node, cache, guard, reporter
        self._fetch_status, self._is_pair = fetch_status, is_pair
        self._states = dict(states)
        self._failed: set[str] = {group for group, state in states.items() if state is GroupState.FAILED}
        """The groups whose failure this node may have recorded. A leader that has not seen it would never end it."""
        self._starts: dict[str, pb.Event] = {}
        """The start of each group that came up under a leader, which may have gone before it could record that."""
        self._lost: set[str] = set()
        self._awaited: set[str] = set()
        """The lost nodes that the store still calls ready, so that no leader would record their return."""
        self._poll_seconds = MIN_POLL_SECONDS

    # ------------------------------------------------------------------ Groups
    def on_state(self, group: str, state: GroupState, *, failure: str = "", stop_cause: str = "") -> None:
        """Record a change of a group's state. ``stop_cause`` is empty unless the group stops on request."""
        previous, self._states[group] = self._states.get(group, GroupState.INACTIVE), state
        plan = self._guard.plan_of(group)
        is_alone = not self._guard.has_leader and self._may_hold_alone(group)
        if state is not previous:
            self._starts.pop(group, None)
        if state is previous or plan is None or is_instance(group):
            return
        ref = Ref("Group", "", group)
        if not (is_alone or group in self._failed):
            if state is GroupState.SERVING:
                self._starts[group] = build_event("GroupRunning", ref, self._node, plan.epoch, "")
                self._starts[group].time.GetCurrentTime()
        elif state is GroupState.SERVING or (state is GroupState.INACTIVE and stop_cause):
            self._failed.discard(group)
            reason, cause = ("GroupRunning", "") if state is GroupState.SERVING else ("GroupStopped", stop_cause)
            self._reporter.record_event(reason, ref, plan.epoch, cause)
        elif state is GroupState.FAILED and is_alone:
            self._failed.add(group)
            self._reporter.record_event("GroupFailed", ref, plan.epoch, failure)

    def _record_missed_starts(self) -> None:
        """Record the starts that the last leader has not, as when the Active hands over and then shuts down."""
        starts, self._starts = self._starts, {}
        for group, event in starts.items():
            status = self._cache.groups.get(group, pb.Group()).status
            is_current = status.assignment.epoch == event.epoch and not status.assignment.stopped
            if is_current and status.phase in _PHASES_BEFORE_RUNNING and self._may_hold_alone(group):
                self._reporter.queue_event(event)

    def _may_hold_alone(self, group: str) -> bool:
        return self._is_pair() or self._guard.override_of(group) is not None

    async def describe_takeover(self, report: OverrideReport, event_id: str) -> pb.Event | None:
        """Return the event with which a takeover begins, or None if the report is about something else."""
        override = self._guard.override_of(report.group)
        if not report.begun or override is None or override.epoch != report.epoch or not override.by_policy:
            return None
        ref, stored = Ref("Group", "", report.group), self._cache.groups.get(report.group, pb.Group()).status.assignment
        # After a reboot, the takeover is repeated at the same epoch, because the cache still names the peer.
        earlier = (
            event.reason in _START_REASONS and event.regarding.name == report.group and event.id != event_id
            for event in self._reporter.outbox.list_events()
        )
        is_moving = stored.previous_node and not stored.revoked  # The target of a switchover has not run it yet.
        previous = stored.previous_node if is_moving else stored.node or stored.last_node
        if previous in ("", self._node) or any(earlier):
            cause = msg("lone_history.restart", "this node continues alone, because the other one does not respond")
            return build_event("RestartOnNode", ref, self._node, report.epoch, cause)
        status = await self._guard.fetch_status()
        outage = status.get("outage", status.get("silence", 0.0))
        return build_event("FailoverStarted", ref, self._node, report.epoch, report.cause, outage, previous=previous)

    # ------------------------------------------------------------------ The peer
    async def run(self) -> None:
        await self._reporter.outbox.load()
        last = {e.node: e.reason for e in self._reporter.outbox.list_events() if e.reason in PEER_REASONS}
        self._lost = {node for node, reason in last.items() if reason != "NodeReady"}
        self._awaited = {node for node, reason in last.items() if reason == "NodeLost"}
        self.schedule_send()
        await super().run()

    async def _send(self) -> None:
        if not self._guard.has_leader:
            self._record_missed_starts()
        try:
            is_done = await (self._record_returns() if self._guard.has_leader else self._record_losses())
        except HasysError as error:
            log.debug("cannot tell whether the other node is lost: %s", error)
            is_done = False
        if is_done:
            self._poll_seconds = MIN_POLL_SECONDS
        else:
            await anyio.sleep(self._poll_seconds)
            self._poll_seconds = min(1.2 * self._poll_seconds, MAX_POLL_SECONDS)
            self.schedule_send()

    def _recorded(self, name: str) -> pb.NodeStatus:
        return self._cache.nodes.get(name, pb.Node()).status

    def _is_recorded_as_ready(self, name: str) -> bool:
        status = self._recorded(name)
        return status.state in (NodeState.READY, NodeState.DRAINED) and not status.shutdown_boot_id

    async def _record_losses(self) -> bool:
        """Record the loss of a peer that the last leader had seen alive, and return whether none is left to lose."""
        if not self._is_pair():
            return self._cache.synced
        others = self._cache.nodes.keys() - {self._node}
        peers = {name for name in others if self._recorded(name).state not in ("", NodeState.LOST)}
        if peers <= self._lost:
            return self._cache.synced
        guard = await self._guard.fetch_status()
        silence = guard.get("silence", 0.0)
        if (silence < MIN_SILENCE_SECONDS and "arbiter" not in guard) or guard["cut_off"]:
            return False
        status = await self._fetch_status()
        if silence < MIN_SILENCE_SECONDS:  # A peer without a network still writes to the arbiter.
            silence = seconds(status.cluster.silent)
            if silence < MIN_LEADERLESS_SECONDS:
                return False
        for node in status.nodes if status.cluster.member == self._node and not self._guard.has_leader else ():
            if node.name in peers - self._lost and node.state == NodeState.LOST:
                self._record_loss(node.name, silence)
        return peers <= self._lost

    def _record_loss(self, name: str, silence: float) -> None:
        self._lost.add(name)
        self._awaited.update(filter(self._is_recorded_as_ready, [name]))
        if self._recorded(name).shutdown_boot_id:
            self._reporter.record_event("NodeStopped", Ref("Node", "", name), 0, "")
        else:
            cause = msg("node_status.unreachable_from", t"unreachable from {self._node}")
            self._reporter.record_event("NodeLost", Ref("Node", "", name), 0, cause, silence)

    async def _record_returns(self) -> bool:
        """Record the return of a peer whose loss the leader has not seen, and return whether none is awaited."""
        self._lost.clear()
        if not self._awaited:
            return True
        if any(event.reason == "NodeLost" for event in self._reporter.outbox.list_events()) or self._cache.stale:
            return False  # The leader's own event about the return could precede that about the loss.
        status = await self._fetch_status()
        for node in status.nodes if status.cluster.quorum else ():
            if node.name in self._awaited and node.state in (NodeState.READY, NodeState.DRAINED):
                self._awaited.remove(node.name)
                self._reporter.record_event("NodeReady", Ref("Node", "", node.name), 0, "")
        self._awaited = set(
            filter(self._is_recorded_as_ready, self._awaited)
        )  # The leader tells the rest of the others.
        return not self._awaited
