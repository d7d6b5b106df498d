"""Recognize a leader's ``GroupRunning`` about a start that one of two nodes has recorded itself, perhaps days ago.

The leader's event is internal: people would take it for another start, but timelines and the availability report need
it to know that the epoch of an adopted takeover serves.
"""

from collections.abc import Iterable

from hasys.api.schema.failover_timeline import END_REASONS, START_REASONS, continues_takeover
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb

_PHASE_REASONS = (*START_REASONS, *END_REASONS, "GroupStopped")
_STATE_REASONS = (*_PHASE_REASONS, "StartFailed", "ResourceFailed", "ResourceStopped", "AddressTaken")
"""After any of these but the first start, it is news that the group runs."""


def is_repeated_start(event: pb.Event, machine: ClusterStateMachine) -> bool:
    """Return whether the leader's event, which is not stored yet, says nothing new."""
    if event.reason != "GroupRunning":
        return False
    recent = _list_since_last_decision(event.regarding.name, machine)
    if not any(item.reason == "OathAdopted" for item in recent):
        return any((item.reason, item.epoch) == (event.reason, event.epoch) and item.id for item in recent[-1:])
    stored = [obj.event for obj in machine.iterate_newest_events(event.regarding.name)]
    ends = (item for item in stored if item.reason == "GroupRestored" and item.epoch < event.epoch)
    restored = max((item.time.ToNanoseconds() for item in ends), default=0)  # The node has told the end of a restart.
    events = _sort(e for e in reversed(stored) if e.reason != "ResourceStopped" or e.time.ToNanoseconds() > restored)
    starts = (item for item in events if item.reason in START_REASONS)
    last_reasons = [item.reason for item in events[-2:]]
    return last_reasons == ["GroupRunning", "OathAdopted"] and continues_takeover(events[-1], starts)


def _list_since_last_decision(group: str, machine: ClusterStateMachine) -> list[pb.Event]:
    """Return the last assignment or phase that a leader has recorded, and the events that were committed after it."""
    events = []
    for obj in machine.iterate_newest_events(group):
        events.append(obj.event)
        if obj.event.reason in _PHASE_REASONS and not obj.event.id:
            break
    return _sort(events)


def _sort(events: Iterable[pb.Event]) -> list[pb.Event]:
    """Return the events about the group's state by time. Those of a node that was alone were committed late."""
    relevant = (event for event in events if event.reason in _STATE_REASONS)
    return sorted(relevant, key=lambda event: event.time.ToNanoseconds())
