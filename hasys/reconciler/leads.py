"""Where the names of a group should lead while it is on this node."""

from __future__ import annotations

from hasys.api.schema.addresses import applies_to_node
from hasys.reconciler.cache import ObjectCache
from hasys.resources import settings
from hasys.resources.dns_name import DnsTarget
from hasys.v1 import objects_pb2 as pb


def find_dns_target(cache: ObjectCache, node: str, name: pb.DnsName) -> DnsTarget:
    """To its virtual IPs here, else to the node itself."""
    selected, resources = name.spec.addresses, cache.resources(name.metadata.group)
    virtual_ips = [
        settings.address_of(resource.spec)
        for key, resource in sorted(resources.items())
        if isinstance(resource, pb.VirtualIP)
        and applies_to_node(resource.spec, node)
        and (not selected or key in selected)
    ]
    node_addresses = cache.nodes.get(node, pb.Node()).spec.addresses
    return DnsTarget(tuple(virtual_ips or node_addresses[:1]), cache.cluster_generation)
