"""Decide whether a node's PostgreSQL replicas allow it to take a group.

A synchronous standby has every acknowledged commit. A member of a quorum can fetch what it lacks, if enough other
members are reachable. An asynchronous standby may lack commits, so it takes over only from a primary that has failed.
"""

from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.database_replica_record import SLOT_NOT_COPIED, DatabaseHistory, ReplicaRecord
from hasys.model.placement_records import Phase, describe_in_sync
from hasys.placement.node_conditions import condition_of
from hasys.placement.unseen_writes import explain_unseen_writes

UNUSABLE_STATES = ("Broken", "Copying", "Rewinding")


def find_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Return why the node's replicas rule out a failover to it, or "" if they allow one."""
    return _explain(node, group, view, allow_loss=True)


def explain_possible_loss(node: str, group: Group, view: ClusterView) -> str:
    """Return why the group might lose acknowledged commits by moving to the node now, or "" if it would not."""
    return _explain(node, group, view, allow_loss=False)


def is_asynchronous_standby(node: str, group: Group) -> bool:
    """Return whether the node may take over although one of its replicas can lack acknowledged commits."""
    records = (record for name, record in group.record.copies.items() if name not in group.forgotten)
    return any(node in record.standbys and not record.acknowledgements for record in records)


def find_uncopied_slots(node: str, group: Group) -> dict[str, str]:
    """Return the logical slots of the group's running primaries that the node has no usable copy of, with the cause."""
    uncopied: dict[str, str] = {}
    for replicas in group.replicas.values():
        primary = replicas.get(group.assignment.node)
        if primary is not None and primary.state == "Primary":
            problems = replicas[node].slot_problems if node in replicas else {}
            uncopied |= {
                slot: cause for slot in primary.logical_slots if (cause := problems.get(slot, SLOT_NOT_COPIED))
            }
    return uncopied


def assume_slots_copied(group: Group) -> Group:
    """Return the group as it would be once its standbys have made the copies of slots that nothing prevents."""
    replicas = {}
    for name, reports in group.replicas.items():
        copies = {slot: "" for report in reports.values() for slot in report.logical_slots}
        replicas[name] = {node: replace(r, slot_problems={**copies, **r.slot_problems}) for node, r in reports.items()}
    return replace(group, replicas=replicas)


def can_prepare(group: Group, view: ClusterView) -> bool:
    """Return whether the group is serving, so that its primaries can bring a destination in sync."""
    holder = view.nodes.get(group.assignment.node)
    is_serving = holder is not None and not condition_of(holder, view).is_lost and not group.is_moving
    return is_serving and group.phase in (Phase.RUNNING, Phase.DEGRADED)


def usable_histories(group: Group, resource: str) -> dict[str, DatabaseHistory]:
    """Return the reports of the nodes that have data of this database."""
    system, replicas = group.record.copies[resource].known_system, group.replicas.get(resource, {})
    reports = {node: replicas[node].history for node in group.nodes_by_priority if node in replicas}
    return {
        node: history
        for node, history in reports.items()
        if history is not None and history.system and system in ("", history.system)
    }


def _explain(node: str, group: Group, view: ClusterView, *, allow_loss: bool) -> str:
    reasons = (explain_replica(node, name, group, view, allow_loss=allow_loss) for name in group.record.copies)
    return join_texts("; ", filter(None, reasons))


def explain_replica(node: str, name: str, group: Group, view: ClusterView, *, allow_loss: bool) -> str:
    """Return why one replica keeps the node from taking over, or "". ``allow_loss`` admits an asynchronous standby."""
    record = group.record.copies.get(name)
    if record is None or name in group.forgotten:
        return ""
    if record.can_serve(node):
        reason = explain_unseen_writes(record.primary if name in group.volumes else record.owner, node, view)
    elif node not in record.standbys:
        reason = describe_in_sync(record)
    elif record.acknowledgements:
        reason = _explain_missing_quorum(node, name, record, group, view)
    elif allow_loss and (group.assignment.node or not _is_available(record.primary, group, view)):
        reason = ""
    else:
        reason = msg(
            "placement.asynchronous_replica",
            t"its replica is asynchronous and may lack commits that {record.primary} has",
        )
    return reason and concat(name, ": ", reason)


def _explain_missing_quorum(node: str, name: str, record: ReplicaRecord, group: Group, view: ClusterView) -> str:
    reports = group.replicas.get(name, {})
    missing = [
        member
        for member in record.standbys
        if member != node
        and (not _is_available(member, group, view) or (member in reports and reports[member].state in UNUSABLE_STATES))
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
