"""Derive from the events since when each lost node is lost, and which groups have failed over as a result."""

from collections.abc import Sequence
from itertools import takewhile

from hasys.api.schema.failover_timeline import LEAD_SECONDS, SERVING_REASONS
from hasys.model.placement_records import NodeState
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

_ENDS_FAILOVER = ("MoveStarted", "GroupAssigned", "GroupUnassigned", "GroupDeleted")


class FailureHistory:
    """Follows the events of a cluster. One that a node has observed alone can arrive long after its time."""

    def __init__(self) -> None:
        self._lost_at: dict[str, int] = {}
        self._ready_at: dict[str, int] = {}
        """Both are in nanoseconds since 1970."""
        self._failovers: dict[str, tuple[int, api.FailoverView]] = {}
        """The last failover of each group, with its epoch."""
        self._newest: pb.Object | None = None

    def catch_up(self, events: Sequence[pb.Object]) -> None:
        """Process those of the stored events, which are ordered from oldest to newest, that are new."""
        for obj in reversed(list(takewhile(lambda obj: obj != self._newest, reversed(events)))):
            self.observe(obj.event)
        self._newest = events[-1] if events else None

    def observe(self, event: pb.Event) -> None:
        name, reason = event.regarding.name, event.reason
        if reason == "NodeReady":
            self._ready_at[name] = event.time.ToNanoseconds()
            self._lost_at.pop(name, None)
        elif reason in ("NodeLost", "NodeStopped") and event.time.ToNanoseconds() >= self._ready_at.get(name, 0):
            since = _find_cause_time(event) if reason == "NodeLost" else event.time.ToNanoseconds()
            self._lost_at[name] = min(since, self._lost_at.get(name, since))
        elif reason == "FailoverStarted":
            self._failovers[name] = event.epoch, api.FailoverView(node=event.node)
            self._failovers[name][1].time.FromNanoseconds(_find_cause_time(event))
        elif reason in _ENDS_FAILOVER:
            self._failovers.pop(name, None)
        elif reason in SERVING_REASONS and name in self._failovers:
            epoch, failover = self._failovers[name]
            if event.epoch >= epoch and event.node == failover.node and not failover.HasField("took"):
                failover.took.FromNanoseconds(max(0, event.time.ToNanoseconds() - failover.time.ToNanoseconds()))

    def add_to_status(self, status: api.StatusResponse) -> None:
        """Set ``lost_since`` of the lost nodes, and ``failover`` of the groups that have failed over since."""
        lost = [node for node in status.nodes if node.state == NodeState.LOST]
        for node in lost:
            if node.name in self._lost_at:
                node.lost_since.FromNanoseconds(self._lost_at[node.name])
        times = [node.lost_since.ToNanoseconds() for node in lost if node.HasField("lost_since")]
        for group in status.groups if times else ():
            _, failover = self._failovers.get(group.name, (0, None))
            if failover is not None and failover.time.ToNanoseconds() >= min(times) - LEAD_SECONDS * 1e9:
                group.failover.CopyFrom(failover)


def _find_cause_time(event: pb.Event) -> int:
    return max(0, int(event.time.ToNanoseconds() - event.duration.ToNanoseconds()))
