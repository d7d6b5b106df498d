"""Determine the addresses to which a group's NetBIOS names should resolve while it runs on this node."""

from ipaddress import IPv4Interface

from hasys.api.schema.kinds.netbios_name import addresses_of
from hasys.api.schema.virtual_ip_interfaces import applies_to_node, interface_on
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.components import Components
from hasys.resources import spec_defaults
from hasys.resources.netbios_name.driver import FIND_ADDRESS
from hasys.resources.netbios_name.responder import NameAddress
from hasys.v1 import objects_pb2 as pb


async def wire(agent: Components) -> None:
    agent.services[FIND_ADDRESS] = lambda name: find_netbios_address(agent.cache, agent.node, name)


def find_netbios_address(cache: ObjectCache, node: str, name: pb.NetbiosName) -> NameAddress | None:
    """Return the first IPv4 virtual IP in the name's ``after`` that this node has, or None."""
    addresses = addresses_of(name, cache.resources(name.metadata.group).values())
    for address in addresses:
        if applies_to_node(address.spec, node):
            others = tuple(spec_defaults.address_of(other.spec) for other in addresses if other is not address)
            return NameAddress(IPv4Interface(address.spec.address), interface_on(address.spec, node), others)
    return None
