"""Determine the addresses to which a group's DNS names should resolve while it runs on this node."""

from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.components import Components
from hasys.resources import spec_defaults
from hasys.resources.dns_name.driver import DnsTarget
from hasys.resources.dns_name.kind_registration import FIND_TARGET
from hasys.v1 import objects_pb2 as pb


async def wire(agent: Components) -> None:
    agent.services[FIND_TARGET] = lambda name: find_dns_target(agent.cache, agent.node, name)


def find_dns_target(cache: ObjectCache, node: str, name: pb.DnsName) -> DnsTarget:
    """Return the group's virtual IPs on this node, or the node's first address if there are none."""
    selected, resources = name.spec.addresses, cache.resources(name.metadata.group)
    virtual_ips = [
        spec_defaults.address_of(resource.spec)
        for key, resource in sorted(resources.items())
        if isinstance(resource, pb.VirtualIP)
        and applies_to_node(resource.spec, node)
        and (not selected or key in selected)
    ]
    node_addresses = cache.nodes.get(node, pb.Node()).spec.addresses
    return DnsTarget(tuple(virtual_ips or node_addresses[:1]), cache.cluster_generation)
