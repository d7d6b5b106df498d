"""Decide whether a replica record can be trusted in the last-node mode, in which a primary acts without the store."""

from hasys.model.cluster_view import ClusterView
from hasys.model.coded_messages import msg
from hasys.placement.node_conditions import has_recent_contact


def explain_unseen_writes(primary: str, node: str, view: ClusterView) -> str:
    """Return a reason if an unreachable primary may have left the replica on ``node`` behind, or ""."""
    if not view.absent_voter or primary in (node, view.absent_voter) or primary not in view.nodes:
        return ""
    if has_recent_contact(view.nodes[primary], view):
        return ""
    return msg("placement.may_have_written_alone", "{node} may have acknowledged writes alone", node=primary)
