"""Recognize in a status that two servers of one site have each continued alone."""

from __future__ import annotations

from hasys.model.coded_messages import msg
from hasys.v1 import api_pb2 as api


def describe_competing_survivors(status: api.StatusResponse) -> str:
    """Return the choice that the operator must make, or "" if there is no competitor or it is another site."""
    cluster = status.cluster
    if not cluster.quorum or not any((node.name, node.site) == (cluster.rival, cluster.home) for node in status.nodes):
        return ""
    return msg(
        "survivor.competing",
        "{leader} and {node} have each continued alone; run 'hasys cluster site yield NODE' for the one whose writes "
        "go to the quarantine",
        leader=cluster.leader,
        node=cluster.rival,
    )
