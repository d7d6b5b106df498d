"""Decide from the sites of the nodes which replicas are asynchronous."""

from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.v1 import objects_pb2 as pb


def find_async_nodes(local_node: str, cache: ObjectCache, name: str) -> frozenset[str]:
    """Return the nodes of a group whose replicas are asynchronous, as seen from ``local_node``.

    These are the nodes at other sites, except those to which the group may fail over automatically. Writes do not wait
    for them.
    """
    group = cache.groups.get(name)
    if group is None or local_node not in cache.nodes:
        return frozenset()
    site, auto = cache.nodes[local_node].spec.site, pb.GroupNode.Auto
    automatic = {
        candidate.name
        for candidate in group.spec.nodes
        if candidate.HasField("takeover") and candidate.takeover == auto
    }
    manual = {
        candidate.name
        for candidate in group.spec.nodes
        if candidate.name in cache.nodes and candidate.name not in automatic
    }
    return frozenset(node for node in manual if cache.nodes[node].spec.site != site)
