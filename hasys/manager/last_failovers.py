"""Derive the most recent failover of each group from a cluster's events. The module does no I/O."""

from collections import defaultdict, deque

from hasys.api.schema.failover_timeline import SERVING_REASONS, START_REASONS, build_timeline
from hasys.manager.history.failover_timelines import group_of_lifecycle_event, is_caused_by_failure
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import encode_codes
from hasys.v1 import objects_pb2 as objects

_RELEVANT_REASONS = frozenset((*START_REASONS, *SERVING_REASONS, "ResourceFailed", "MonitorFailed", "Fenced"))
_MAX_EVENTS_PER_GROUP = 16


class LastFailovers:
    """Tracks, for each group, the last completed move that was forced or that a failure caused."""

    def __init__(self) -> None:
        self._events: defaultdict[str, deque[objects.Event]] = defaultdict(lambda: deque(maxlen=_MAX_EVENTS_PER_GROUP))
        self._failovers: dict[str, pb.Failover] = {}

    def get(self, group: str) -> pb.Failover | None:
        return self._failovers.get(group)

    def observe(self, event: objects.Event) -> None:
        """Process the next event of the cluster."""
        group = group_of_lifecycle_event(event)
        if group is None:
            return
        if event.reason in _RELEVANT_REASONS:
            self._events[group].append(event)
        elif event.reason == "GroupDeleted":
            self._events.pop(group, None)
            self._failovers.pop(group, None)
        if event.reason in SERVING_REASONS:
            self._finish_move(group, event.epoch, list(self._events[group]))

    def _finish_move(self, group: str, epoch: int, events: list[objects.Event]) -> None:
        begin = next((item for item in events if item.reason in START_REASONS and item.epoch == epoch), None)
        if begin is None:
            return
        move = build_timeline(begin, events)
        # After the failure of a resource, the group leaves its node gracefully, which the events call a move.
        if move.kind == "failover" or (move.kind == "move" and is_caused_by_failure(move)):
            self._failovers[group] = pb.Failover(
                time=begin.time, node=move.node, cause=move.cause, codes=encode_codes(move.cause)
            )
