"""Choose the replica from which a group starts after a restore.

A backup cannot tell which replica is the newest, because the group may have moved since. The replicas themselves can.
A replica is chosen automatically only when every node of the group has reported, since a node that is down may have
newer data than all the others. Otherwise the group is blocked, and its status offers the command that starts it.

The replicas of directories are compared in :mod:`hasys.placement.directory_replica_eligibility`.
"""

from collections.abc import Mapping
from dataclasses import replace

from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.message_codes import NO_REASON, Reason, ReasonKind
from hasys.placement.database_eligibility import usable_histories
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.node_conditions import condition_of
from hasys.placement.replicated_data import data_of


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Record the primary of each restored database whose replicas prove which one is the newest."""
    group = builder.groups[name]
    chosen = {
        resource: record.force_primary(node)
        for resource, record in _undecided_databases(group).items()
        if (node := _find_proven_newest(group, resource))
    }
    if chosen:
        builder.set_group_record(name, replace(group.record, copies={**group.record.copies, **chosen}))


def _undecided_databases(group: Group) -> Mapping[str, ReplicaRecord]:
    return {
        name: record for name, record in group.record.copies.items() if name in group.replicas and record.is_undecided
    }


def _find_proven_newest(group: Group, resource: str) -> str:
    """Return the node whose replica has every acknowledged commit, or "" if the reports do not prove that of any.

    Each promotion by hasys uses a higher timeline than all earlier ones, so the primary of the highest timeline was the
    last primary. The timeline of data that was opened without hasys cannot be compared with that of another primary.
    """
    histories = usable_histories(group, resource)
    if len(histories) < len(group.candidates) or len({history.system for history in histories.values()}) != 1:
        return ""
    highest = max(history.timeline for history in histories.values())
    primaries = {node: history for node, history in histories.items() if history.was_primary}
    newest = [node for node, history in primaries.items() if history.timeline == highest]
    is_comparable = len(primaries) == 1 or all(history.was_promoted_by_hasys for history in primaries.values())
    return newest[0] if len(newest) == 1 and is_comparable else ""


def offer_forced_start(group: Group, view: ClusterView) -> tuple[str, Reason]:
    """Return a suffix for the reason of a group that a restore has left blocked, and the typed reason.

    The suffix names the command that starts the group from the newest replica that is available. It is "" for any other
    group.
    """
    all_data = data_of(group)
    undecided = (data for data in all_data if data.is_undecided)
    if not any(data.explain_loss(node, view) for data in undecided for node in group.nodes_by_priority):
        return "", NO_REASON
    no_preference = Reason(ReasonKind.REPLICA_CHOICE_NEEDED)
    if not all(data.keeps_diverged_data for data in all_data):  # A wrong guess could not be corrected.
        return "; " + msg(
            "placement.choice_overwrites_others",
            "find the node with the newest data, and run 'hasys failover {group} --force --accept-loss --to NODE'; "
            "the data of the other nodes is then overwritten",
            group=group.name,
        ), no_preference
    ready = [
        node for node in group.nodes_by_priority if node in view.nodes and condition_of(view.nodes[node], view).is_ready
    ]
    usable = [node for node in ready if all(data.rank_replica(node) is not None for data in all_data)]
    if not usable:
        return "", NO_REASON
    node = max(usable, key=lambda node: [data.rank_replica(node) or () for data in all_data])
    extra_flag = " --accept-inconsistent" if any(data.is_inconsistent(node) for data in all_data) else ""
    command = f"hasys failover {group.name} --force --accept-loss{extra_flag} --to {node}"
    if absent := [other for other in group.nodes_by_priority if other not in ready]:
        return "; " + msg(
            "placement.restore_awaits_nodes",
            "{names} may have newer data, so run 'hasys cluster restore --rejoin' there; to start without that data, "
            "run '{command}'",
            names=", ".join(absent),
            command=command,
        ), no_preference
    if not all(data.has_reported(other) for data in all_data for other in ready):
        return "", NO_REASON  # A node that has just started reports within seconds.
    return "; " + msg(
        "placement.restore_needs_choice",
        t"hasys cannot prove which replica is the newest; to start from the one on {node}, run '{command}'",
    ), Reason(ReasonKind.REPLICA_CHOICE_NEEDED, (node,))
