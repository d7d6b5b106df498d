"""Recognize the ``GroupRunning`` that only follows from the new epoch of a group that one of two nodes has taken over.

That node has recorded the start itself, perhaps days ago. The leader's event is internal: people would take it for
another start, but timelines and the availability report need it to know that the new epoch serves.
"""

from __future__ import annotations

from hasys.api.schema.failover_timeline import END_REASONS, START_REASONS, continues_takeover
from hasys.api.schema.kinds import group_of
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb

_PHASE_REASONS = (*START_REASONS, *END_REASONS, "GroupStopped")
_STATE_REASONS = (*_PHASE_REASONS, "StartFailed", "ResourceFailed", "ResourceStopped", "AddressTaken")
"""After any of these but the first start, it is news that the group runs."""


def is_repeated_start(event: pb.Event, machine: ClusterStateMachine) -> bool:
    """Return whether the leader's event, which is not stored yet, says nothing new."""
    if event.reason != "GroupRunning":
        return False
    group = event.regarding.name
    decisions = (
        obj.event
        for obj in machine.iterate_newest_events()
        if obj.event.reason in _PHASE_REASONS and not obj.event.id and group_of(obj) == group
    )
    adoption = next(decisions, pb.Event())
    if adoption.reason != "OathAdopted":
        return False
    events = [obj.event for obj in machine.list("Event", group) if obj.event.reason in _STATE_REASONS]
    events.sort(key=lambda item: item.time.ToNanoseconds())  # The node's events were committed late.
    starts = (item for item in events if item.reason in START_REASONS)
    last_reasons = [item.reason for item in events[-2:]]
    return last_reasons == ["GroupRunning", "OathAdopted"] and continues_takeover(adoption, starts)
