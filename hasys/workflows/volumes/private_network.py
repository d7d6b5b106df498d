"""Choose the network of a new volume. DRBD neither encrypts nor authenticates, so clients must not share it."""

from collections.abc import Collection, Mapping, Sequence
from ipaddress import ip_address, ip_interface

from hasys.model.coded_messages import msg


def list_candidates(known: Mapping[str, Sequence[str]], requested: Mapping[str, str]) -> list[dict[str, str]]:
    """Return the address of each node for each network of the cluster. A requested address replaces the known ones."""
    count = min(map(len, known.values()))
    return [{node: requested.get(node) or own[index] for node, own in known.items()} for index in range(count)]


def explain_shared(
    addresses: Mapping[str, str], unrouted: Mapping[str, Sequence[str] | None], virtual_ips: Collection[str]
) -> str:
    """Return why other machines may use the network of these addresses, or "".

    ``unrouted`` has each node's addresses on interfaces without a default route, or None for an older node.
    """
    for node, address in addresses.items():
        if (interfaces := unrouted[node]) is None:
            return msg("volume_workflow.network_unknown", t"{node} cannot report its networks until it is upgraded")
        own = next((each for each in map(ip_interface, interfaces) if each.ip == ip_address(address)), None)
        if own is None:
            return msg(
                "volume_workflow.network_routed",
                t"the interface of {address} on {node} has a default route, or does not exist",
            )
        if any(ip_address(other) not in own.network for other in addresses.values()):
            return msg(
                "volume_workflow.network_not_direct", t"the other node is outside the subnet {own.network} of {node}"
            )
        for virtual_ip in virtual_ips:
            if ip_interface(virtual_ip).ip in own.network:
                return msg(
                    "volume_workflow.network_has_clients",
                    "clients reach {address} in the subnet {network}",
                    address=ip_interface(virtual_ip).ip,
                    network=own.network,
                )
    return ""
