"""A planned move of everything to another site: what it waits for, and the entry with which this history ends.

No group may be left on any node, which the state machine checks again when the entry is applied. From then on it takes
no command and nobody gets a grant here. The member that the entry names begins the next history from its own log
(:mod:`hasys.store.histories`), and all others make room for it as soon as they meet it.
"""

from __future__ import annotations

from collections.abc import Iterator

from hasys.api.schema.convert import now
from hasys.api.schema.kinds import Ref, copy, wrap
from hasys.model import events
from hasys.model.view import Group, View
from hasys.placement import choice, destinations, directories
from hasys.placement.conditions import condition_of
from hasys.placement.decision import Event
from hasys.store.machine import Machine
from hasys.store.records import group_record, to_object
from hasys.store.writing import event_of
from hasys.v1 import store_pb2


def _site_nodes(group: Group, site: str, view: View) -> list[str]:
    """Return the nodes at the site on which the group could start, the preferred one first."""
    nodes = [node for node in choice.ranked(group) if node in view.nodes and view.nodes[node].site == site]
    # A member of an earlier version makes the preferred node's replicas authoritative, whatever they lack.
    return nodes if view.prepares_moves or not group.has_data else nodes[:1]


def _last_batch_receiver(group: Group, view: View) -> str:
    """Return the node to which the directory writer would send its last batch if the group stopped now."""
    if group.record.destination:
        return group.record.destination
    site = view.nodes[group.assignment.node].site
    remote = {c.node for c in group.candidates if c.node in view.nodes and view.nodes[c.node].site != site}
    remote -= {c.node for c in group.candidates if c.takeover}
    return next((node for node in choice.ranked(group) if node in remote), "")


def _obstacle(node: str, group: Group, view: View, *, prepared: bool) -> str:
    """Return why the group could not start on the node after an orderly stop, or "" if it could.

    With ``prepared``, assume that the node has been the group's destination for long enough.
    """
    prepared = prepared and view.prepares_moves
    if why := choice.why_not(node, destinations.once_prepared(group, node, view) if prepared else group, view):
        return why
    if not prepared and directories.follows_writer(node, group, view) and node != _last_batch_receiver(group, view):
        return directories.why_incomplete(node, group, view)
    return choice.unable(node, group, view) if group.assignment.node else ""


def destination(group: Group, site: str, view: View) -> str:
    """Return the node at the site on which the group can start once the move is prepared, or "" if there is none."""
    able = [node for node in _site_nodes(group, site, view) if not _obstacle(node, group, view, prepared=True)]

    def rank(node: str) -> tuple[bool, bool]:
        incomplete = bool(group.outdated(node) or directories.why_incomplete(node, group, view))
        return node != group.record.destination, incomplete

    return min(able, key=rank, default="")


def missing(group: Group, site: str, view: View, *, prepared: bool = False) -> str:
    """Return why the group could start on none of its nodes at the site, or "" if it could or has no node there."""
    lacks = {node: _obstacle(node, group, view, prepared=prepared) for node in _site_nodes(group, site, view)}
    return "; ".join(f"{node}: {why}" for node, why in lacks.items()) if all(lacks.values()) else ""


def _starts_after_move(group: Group) -> bool:
    a = group.assignment
    return bool(group.record.starts_at) if a.stopped else bool(a.node) or not group.record.paused


def _needs_node_at(site: str, group: Group, view: View) -> bool:
    """Return whether the move must wait until the group could start on a node at the site."""
    if group.has_data and not view.prepares_moves:
        return True
    if site != view.home:
        return _starts_after_move(group)
    # A move to the leading site only raises the cluster generation, so that the members of a site that has yielded can
    # rejoin. A group that does not run here may be waiting for one of them.
    holder = view.nodes.get(group.assignment.node)
    return holder is not None and holder.site == site and not condition_of(holder, view).lost


def waits_for(site: str, view: View, *, groups_run: bool, prepared: bool = False) -> Iterator[str]:
    """Yield one line for each group that prevents the move.

    With ``groups_run``, the groups are stopped later, and must be able to stop in order. With ``prepared``, replicas
    that :func:`preparation` can bring in sync count as complete.
    """
    for name, group in sorted(view.groups.items()):
        a = group.assignment
        if not groups_run and (a.node or a.before):
            yield f"{name} on {a.node or a.previous_node} has not stopped yet"
        elif group.moving and a.node:
            yield f"{name} is moving from {a.previous_node} to {a.node}"
        elif group.disk_in_use:
            yield f"{name} cannot leave {a.node} in order: {group.disk_in_use}"
        elif _needs_node_at(site, group, view) and (why := missing(group, site, view, prepared=prepared)):
            yield f"{name}: {why}"


def destinations_at(site: str, view: View) -> dict[str, str]:
    """Return the node at the site for each group that can start there after the move."""
    starting = (group for group in view.groups.values() if _starts_after_move(group) and not group.farm)
    return {group.name: node for group in starting if not group.owner and (node := destination(group, site, view))}


def preparation(machine: Machine, site: str, view: View) -> list[store_pb2.Mutation]:
    """Return the writes that record or renew the destination of every running group with replicated data."""
    mutations = []
    for name, node in sorted(destinations_at(site, view).items()) if view.prepares_moves else ():
        group, stored = view.groups[name], machine.get(Ref("Group", "", name))
        if stored is None or not group.has_data or group.assignment.node in ("", node):
            continue
        before = group_record(stored.group.status)
        after = destinations.with_destination(before, node, view.wall)
        if after is not before:
            obj = copy(stored)
            to_object(after, obj, now())
            mutations.append(store_pb2.Mutation(put_status=obj, expect_version=stored.group.metadata.resource_version))
    return mutations


def last_entry(machine: Machine, to: str, actor: str, behind: int = 0) -> list[store_pb2.Mutation]:
    """Of this history. ``behind``: as the engine knows it."""
    cluster = machine.cluster()
    assert cluster is not None, "it was written before anything else"
    version, obj = cluster.metadata.resource_version, copy(wrap(cluster))
    obj.cluster.status.heir, obj.cluster.status.behind = to, max(behind, machine.behind)
    cause = f"by {actor}"
    told = event_of(Event("SiteMoved", events.text("SiteMoved", node=to, cause=cause), node=to, cause=cause), now())
    return [store_pb2.Mutation(put_status=obj, expect_version=version), store_pb2.Mutation(record=told)]
