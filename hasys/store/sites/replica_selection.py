"""Choose the replica from which a group starts when a site takes over after a disaster."""

from collections.abc import Collection

from hasys.model.cluster_view import Group
from hasys.placement.replicated_data import data_of, is_in_sync


def _is_reported_unusable(group: Group, node: str) -> bool:
    return not all(data.is_usable(node) for data in data_of(group))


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
