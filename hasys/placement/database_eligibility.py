"""Decide whether a node's PostgreSQL replicas allow it to take a group.

A synchronous standby has every acknowledged commit. A member of a quorum can fetch what it lacks, if enough other
members are reachable. An asynchronous standby may lack commits, so it takes over only from a primary that has failed.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.placement_records import Phase
from hasys.placement.node_conditions import condition_of

_STREAMING_STATES = ("Following", "InStep")
_UNUSABLE_STATES = ("Broken", "Copying", "Rewinding")


def find_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Return why the node's replicas rule out a failover to it, or "" if they allow one."""
    return _explain(node, group, view, allow_loss=True)


def explain_possible_loss(node: str, group: Group, view: ClusterView) -> str:
    """Return why the group might lose acknowledged commits by moving to the node now, or "" if it would not."""
    return _explain(node, group, view, allow_loss=False)


def is_asynchronous_standby(node: str, group: Group) -> bool:
    """Return whether the node may take over although one of its replicas can lack acknowledged commits."""
    return any(not record.acknowledgements for _, record in _records_with_standby(node, group))


def can_prepare(group: Group, view: ClusterView) -> bool:
    """Return whether the group is serving, so that its primaries can bring a destination in sync."""
    holder = view.nodes.get(group.assignment.node)
    is_serving = holder is not None and not condition_of(holder, view).is_lost and not group.is_moving
    return view.prepares_moves and is_serving and group.phase in (Phase.RUNNING, Phase.DEGRADED)


def with_databases_assumed_in_sync(group: Group, node: str, view: ClusterView) -> Group:
    """Return the group as it would be after every database that streams to the node had brought it in sync."""
    if not can_prepare(group, view):
        return group
    records = dict(group.record.copies)
    for name, replica_record in group.record.copies.items():
        replica = group.replicas.get(name, {}).get(node)
        if not replica_record.can_serve(node) and replica is not None and replica.state in _STREAMING_STATES:
            records[name] = replace(replica_record.without_standbys(), partner=node)
    return replace(group, record=replace(group.record, copies=records))


def _records_with_standby(node: str, group: Group) -> Iterator[tuple[str, ReplicaRecord]]:
    for name, record in group.record.copies.items():
        if name not in group.forgotten and node in record.standbys:
            yield name, record


def _explain(node: str, group: Group, view: ClusterView, *, allow_loss: bool) -> str:
    records = dict(_records_with_standby(node, group))
    reasons = [group.record.outdated_reason(node, {*group.forgotten, *records})]
    for name, record in records.items():
        if record.acknowledgements:
            reason = _explain_missing_quorum(node, name, record, group, view)
        elif allow_loss and (group.assignment.node or not _is_available(record.primary, group, view)):
            reason = ""
        else:
            reason = msg(
                "placement.asynchronous_replica",
                "its replica is asynchronous and may lack commits that {primary} has",
                primary=record.primary,
            )
        reasons.append(reason and concat(name, ": ", reason))
    return join_texts("; ", filter(None, reasons))


def _explain_missing_quorum(node: str, name: str, record: ReplicaRecord, group: Group, view: ClusterView) -> str:
    reports = group.replicas.get(name, {})
    missing = [
        member
        for member in record.standbys
        if member != node
        and (
            not _is_available(member, group, view) or (member in reports and reports[member].state in _UNUSABLE_STATES)
        )
    ]
    if len(record.standbys) - len(missing) >= record.standby_set.read_quorum:
        return ""
    return msg(
        "placement.quorum_replica_unavailable",
        "the replica on {names} may have newer commits and is unavailable",
        names=", ".join(missing),
    )


def _is_available(node: str, group: Group, view: ClusterView) -> bool:
    is_member = node in view.nodes and group.find_candidate(node) is not None
    return is_member and not condition_of(view.nodes[node], view).is_lost
