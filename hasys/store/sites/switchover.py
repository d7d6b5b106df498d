"""Site switchover: the conditions that it waits for, and the log entry that ends the current cluster generation.

No group may remain on any node, which the state machine checks again when it applies the entry. After the entry, the
state machine accepts no commands and this site issues no grants. The successor that the entry names starts the next
generation from its own log (:mod:`hasys.store.sites.generations`), and all other members yield to the successor as soon
as they connect to it.
"""

from collections.abc import Iterator

from hasys.api.schema.kinds import Ref, copy_object, wrap
from hasys.api.schema.protobuf_time_conversion import now
from hasys.conversion.records import group_record, write_record
from hasys.model import event_catalog
from hasys.model.cluster_view import ClusterView, Group
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.placement import (
    group_rules,
    node_selection,
    pre_switchover_sync,
    replicated_data,
)
from hasys.placement.decision import Event
from hasys.placement.node_conditions import condition_of
from hasys.placement.replicated_data import data_of, is_in_sync
from hasys.store.leader.decision_writer import build_event
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import store_pb2


def _candidate_nodes_at_site(group: Group, site: str, view: ClusterView) -> list[str]:
    """Return the nodes at the site on which the group could start, the preferred one first."""
    return [node for node in group.nodes_by_priority if node in view.nodes and view.nodes[node].site == site]


def _find_obstacle(node: str, group: Group, view: ClusterView, *, prepared: bool) -> str:
    """Return why the group could not start on the node after a graceful stop, or "" if it could.

    With ``prepared``, assume that the node has been the group's destination for long enough.
    """
    if reason := node_selection.find_node_obstacle(
        node, replicated_data.assume_prepared(group, node, view) if prepared else group, view
    ):
        return reason
    for data in () if prepared else data_of(group):
        if reason := data.explain_unprepared(node, view):
            return reason
    problem = node_selection.find_preflight_problem(node, group, view) if group.assignment.node else ""
    return problem or node_selection.explain_planned_loss(node, group, view)


def _find_rule_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Return the placement rule that the group would violate on the node once all groups are at the node's site."""
    after = view
    for other in (view.groups[name] for name in group.rules.mandatory if name in view.groups):
        destination = choose_destination(other, view.nodes[node].site, view) if _starts_after_move(other, view) else ""
        after = after.with_group_on(other.name, destination)
    anchor = after.groups.get(group.rules.with_group)
    has_no_destination = anchor is not None and not anchor.assignment.node  # The anchor is reported, or stays stopped.
    return "" if has_no_destination else group_rules.explain_rule_at(node, group, after)


def _count_stranded_groups(node: str, group: Group, view: ClusterView) -> int:
    """Return how many of the groups that yield to this one could not start at the site if it started on the node."""
    count = 0
    for other in (view.groups[name] for name in view.yielding_groups.get(group.name, ())):
        is_follower = other.rules.with_group == group.name
        nodes = (n for n in _candidate_nodes_at_site(other, view.nodes[node].site, view) if (n == node) is is_follower)
        count += _starts_after_move(other, view) and all(_find_obstacle(n, other, view, prepared=True) for n in nodes)
    return count


def choose_destination(group: Group, site: str, view: ClusterView) -> str:
    """Return the node at the site on which the group can start once the move is prepared, or "" if there is none."""
    eligible = [
        node
        for node in _candidate_nodes_at_site(group, site, view)
        if not (_find_obstacle(node, group, view, prepared=True) or _find_rule_obstacle(node, group, view))
    ]

    def rank(node: str) -> tuple[int, bool, bool]:
        incomplete = not is_in_sync(group, node)
        return _count_stranded_groups(node, group, view), node != group.record.destination, incomplete

    return min(eligible, key=rank, default="")


def site_obstacles(group: Group, site: str, view: ClusterView, *, prepared: bool = False) -> str:
    """Return why the group could start on none of its nodes at the site, or "" if it could or has no node there."""
    obstacles = {
        node: _find_obstacle(node, group, view, prepared=prepared) or _find_rule_obstacle(node, group, view)
        for node in _candidate_nodes_at_site(group, site, view)
    }
    return (
        join_texts("; ", (concat(node, ": ", reason) for node, reason in obstacles.items()))
        if all(obstacles.values())
        else ""
    )


def _starts_after_move(group: Group, view: ClusterView) -> bool:
    """Return whether the group is meant to run at the new site after the switchover."""
    return all(
        bool(g.record.starts_at) if g.assignment.stopped else bool(g.assignment.node) or not g.record.paused
        for g in (group, *group_rules.anchors_of(group, view))
    )


def _requires_destination_at_site(site: str, group: Group, view: ClusterView) -> bool:
    """Return whether the move must wait until the group could start on a node at the site."""
    if site != view.primary_site:
        return _starts_after_move(group, view)
    # A move to the primary site only raises the cluster generation, so that the members of a site that has yielded can
    # rejoin. A group that does not run here may be waiting for one of those members.
    holder = view.nodes.get(group.assignment.node)
    return holder is not None and holder.site == site and not condition_of(holder, view).is_lost


def list_blockers(site: str, view: ClusterView, *, groups_run: bool, prepared: bool = False) -> Iterator[str]:
    """Yield one line for each group that prevents the move.

    With ``groups_run``, the groups are stopped later, and must be able to stop gracefully. With ``prepared``, replicas
    that :func:`build_destination_writes` can bring in sync count as already in sync.
    """
    for name, group in sorted(view.groups.items()):
        assignment = group.assignment
        if not groups_run and (assignment.node or assignment.previous_holders):
            yield msg(
                "site_blocker.not_stopped",
                "{group} has not stopped on {node} yet",
                group=name,
                node=assignment.node or assignment.previous_node,
            )
        elif group.is_moving and assignment.node:
            yield msg(
                "site_blocker.moving",
                "{group} is moving from {previous} to {node}",
                group=name,
                previous=assignment.previous_node,
                node=assignment.node,
            )
        elif group.disk_busy_reason:
            yield msg(
                "site_blocker.disk_busy",
                "cannot stop {group} gracefully on {node}: {reason}",
                group=name,
                node=assignment.node,
                reason=group.disk_busy_reason,
            )
        elif _requires_destination_at_site(site, group, view) and (
            reason := site_obstacles(group, site, view, prepared=prepared)
        ):
            yield concat(name, ": ", reason)


def destinations_at(site: str, view: ClusterView) -> dict[str, str]:
    """Return the node at the site for each group that can start there after the move."""
    starting = (group for group in view.groups.values() if _starts_after_move(group, view) and not group.farm)
    return {
        group.name: node for group in starting if not group.owner and (node := choose_destination(group, site, view))
    }


def build_destination_writes(machine: ClusterStateMachine, site: str, view: ClusterView) -> list[store_pb2.Mutation]:
    """Return the writes that record or renew the target node of each running group with replicated data.

    The target is the node at ``site`` on which the group starts after the site switchover.
    """
    mutations = []
    for name, node in sorted(destinations_at(site, view).items()):
        group, stored = view.groups[name], machine.get(Ref("Group", "", name))
        if stored is None or not data_of(group) or group.assignment.node in ("", node):
            continue
        before = group_record(stored.group.status)
        after = pre_switchover_sync.with_switchover_destination(before, node, view.wall_time)
        if after is not before:
            obj = copy_object(stored)
            write_record(after, obj, now())
            mutations.append(store_pb2.Mutation(put_status=obj, expect_version=stored.group.metadata.resource_version))
    return mutations


def build_end_of_generation_entry(
    machine: ClusterStateMachine, successor: str, actor: str, generations_behind: int = 0
) -> list[store_pb2.Mutation]:
    """Return the mutations that end this cluster generation and name its successor.

    ``generations_behind`` is the value from the engine's status.
    """
    cluster = machine.cluster()
    assert cluster is not None, "the Cluster object is written before any other"
    version, obj = cluster.metadata.resource_version, copy_object(wrap(cluster))
    obj.cluster.status.heir, obj.cluster.status.behind = successor, max(generations_behind, machine.generations_behind)
    cause = msg("site_takeover.requested_by", t"requested by {actor}")
    event = build_event(
        Event(
            "SiteMoved",
            event_catalog.format_message("SiteMoved", node=successor, cause=cause),
            node=successor,
            cause=cause,
        ),
        now(),
    )
    return [store_pb2.Mutation(put_status=obj, expect_version=version), store_pb2.Mutation(record=event)]
