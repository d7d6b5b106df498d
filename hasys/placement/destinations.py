"""The destination of a planned move, whose replicas are brought in sync while the group still runs.

The leader records the destination in the group. A PostgreSQL primary then makes the replica on that node its
synchronous standby, and a directory writer sends that node the last batch when it stops. The record expires unless it
is renewed, so an abandoned move does not leave commits waiting for a WAN link.
"""

from __future__ import annotations

from dataclasses import replace

from hasys.model.records import GroupRecord, Phase
from hasys.model.timing import show
from hasys.model.view import Group, Operation, OperationType, View
from hasys.placement import choice, planned
from hasys.placement.conditions import condition_of
from hasys.placement.draft import Draft

LIFETIME = 20
"""Seconds after which a destination expires."""
RENEW_BEFORE = 15
"""A destination is renewed when it has fewer seconds left than this."""
SYNC_TIMEOUT = 30.0
"""Seconds that a planned move waits for the replicas at its destination before it is refused."""
_STREAMING = ("Following", "InStep")


def once_prepared(group: Group, node: str, view: View) -> Group:
    """Return the group as it would be after every database that streams to the node had brought it in sync."""
    holder = view.nodes.get(group.assignment.node)
    serves = holder is not None and not condition_of(holder, view).lost and not group.moving
    if not (view.prepares_moves and serves and group.phase in (Phase.RUNNING, Phase.DEGRADED)):
        return group
    copies = dict(group.record.copies)
    for name, known in group.record.copies.items():
        replica = group.replicas.get(name, {}).get(node)
        if not known.may_serve(node) and replica is not None and replica.state in _STREAMING:
            copies[name] = replace(known, partner=node)
    return replace(group, record=replace(group.record, copies=copies))


def with_destination(record: GroupRecord, node: str, wall: float) -> GroupRecord:
    """Return the record with this destination, or the same record if that needs no renewal yet."""
    if record.destination == node and record.destination_until >= wall + RENEW_BEFORE:
        return record
    return replace(record, destination=node, destination_until=int(wall) + LIFETIME)


def prepare(draft: Draft, op: Operation) -> str:
    """Keep the node of a pending switchover recorded as the destination. Return the reason if it must be refused."""
    group = draft.groups[op.group]
    first = next(other for other in draft.view.operations if other is op or _is_pending_switchover(draft, other, op))
    if first is not op:
        return f"{first.name} is already preparing a move of {op.group}"
    if draft.look_at(draft.begun(op.since) + SYNC_TIMEOUT):
        clear(draft, op.group)
        return (
            f"the replica on {op.node} did not get in sync within {show(SYNC_TIMEOUT)}, so {op.group} was not stopped: "
            "check the replication link and try again"
        )
    record = with_destination(group.record, op.node, draft.view.wall)
    if record is not group.record:
        draft.group(op.group, record)
    planned.come(draft, record.destination_until - RENEW_BEFORE + 1)
    return ""


def _is_pending_switchover(draft: Draft, other: Operation, op: Operation) -> bool:
    same_group = other.type is OperationType.SWITCHOVER and other.group == op.group
    return same_group and not other.record.running and not planned.waits(draft, other)


def clear(draft: Draft, name: str) -> None:
    """Remove the group's destination, if it has one."""
    record = draft.groups[name].record
    if record.destination:
        draft.group(name, replace(record, destination="", destination_until=0))


def look(draft: Draft, name: str) -> None:
    """Remove a destination that has served its purpose or expired, and start a group that a site move left for it."""
    group = draft.groups[name]
    node, a = group.record.destination, group.assignment
    if not node or group.moving:
        return  # the node that is stopping the group still needs the destination
    if planned.come(draft, group.record.destination_until) or group.deleting or group.candidate(node) is None:
        clear(draft, name)
    elif not a.last and not a.stopped:  # only a new cluster generation forgets the last node
        if not choice.why_not(node, group, draft.view):
            clear(draft, name)
            draft.move(name, node, "it was stopped for a site move", "GroupAssigned")
    elif a.node in ("", node) or node not in draft.nodes or draft.condition(node).lost:
        clear(draft, name)
