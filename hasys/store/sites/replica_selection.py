"""Choose the replica from which a group starts when a site takes over after a disaster."""

from __future__ import annotations

from collections.abc import Collection

from hasys.model.cluster_view import Group
from hasys.placement.directory_replica_eligibility import is_externally_modified, is_inconsistent

_UNUSABLE_STATES = ("Broken", "Copying", "Rewinding")


def is_in_sync(group: Group, node: str) -> bool:
    """Return whether the store records every replica of the group on this node as in sync."""
    members = group.record.directories.members
    return not group.outdated_data_reason(node) and (not group.has_directories or not members or node in members)


def has_no_directory_replica(group: Group, node: str) -> bool:
    """Return whether the node never reported a replica of directories that other nodes already have."""
    members, reported = group.record.directories.members, group.directory_replicas.get(node)
    return group.has_directories and bool(members) and node not in members and not (reported and reported.metadata)


def _is_reported_unusable(group: Group, node: str) -> bool:
    states = (replicas[node].state for replicas in group.replicas.values() if node in replicas)
    broken_directory = node in group.directory_replicas and not group.directory_replicas[node].incarnation
    return (
        any(state in _UNUSABLE_STATES for state in states)
        or broken_directory
        or is_inconsistent(node, group)
        or is_externally_modified(node, group)
        or has_no_directory_replica(group, node)
    )


def choose_recovery_node(group: Group, site_nodes: Collection[str], local: str, *, local_is_usable: bool) -> str:
    """Return the node of the site whose replicas become authoritative, or "" if no node has usable ones.

    A replica that is recorded as in sync comes first. Next comes the one on ``local``, the node where the command
    runs, because only its data loss can be announced exactly. Priority decides last, because it is unrelated to the
    data.
    """
    usable = [
        node
        for node in group.nodes_by_priority
        if node in site_nodes and (local_is_usable if node == local else not _is_reported_unusable(group, node))
    ]

    def rank(node: str) -> tuple[bool, bool, bool]:
        return not is_in_sync(group, node), _is_reported_unusable(group, node), node != local

    return min(usable, key=rank, default="")
