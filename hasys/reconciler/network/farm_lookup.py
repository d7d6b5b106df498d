"""Provide address drivers with information about the farm to which their address belongs."""

from collections.abc import Iterator

from hasys.model.farm_names import farm_of, instance_name
from hasys.model.placement_records import NodeState
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.resources.spec_defaults import address_of
from hasys.resources.virtual_ip.farm_driver import FarmSettings, is_sending_probes
from hasys.v1 import objects_pb2 as pb


def find_farm(cache: ObjectCache, node: str, group: str) -> FarmSettings | None:
    """Return the farm of ``group``, or None if the group runs on a single node."""
    stored = cache.groups.get(farm_of(group))
    if stored is None or stored.spec.mode != pb.GroupSpec.Farm:
        return None
    name = stored.metadata.name
    return FarmSettings(
        stored.status.farm.seed,
        stored.spec.farm.sticky,
        lambda address: set(_ready_peers_with_address(cache, name, node, address)),
        tuple(sorted(set(stored.spec.farm.sticky_ports))),
    )


def _ready_peers_with_address(cache: ObjectCache, name: str, node: str, address: str) -> Iterator[str]:
    """Yield the other Ready nodes of the farm that have this address. A new address reaches one node at a time."""
    stored = cache.groups.get(name)
    for candidate in stored.spec.nodes if stored is not None else ():
        peer = cache.nodes.get(candidate.name)
        if candidate.name == node or peer is None or peer.status.state != NodeState.READY.value:
            continue
        resources = cache.resources(instance_name(name, candidate.name)).values()
        same = (item for item in resources if isinstance(item, pb.VirtualIP) and address_of(item.spec) == address)
        if any(is_sending_probes(item.status) for item in same):
            yield candidate.name
