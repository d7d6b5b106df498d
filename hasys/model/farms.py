"""Names of farms and their seats: the seat of group ``web`` on node ``n1`` is the group ``web@n1``."""

from __future__ import annotations

import ipaddress
import zlib

MAX_INSTANCES_PER_NODE = 50
"""Of one node: each takes up to 600 bytes of a keep-alive."""
MULTICAST_PROBE_PROTOCOL = 253
"""IP protocol of the packets by which the nodes of a farm test their multicast address (experimental, RFC 3692)."""
_SEPARATOR = "@"
"""No group that somebody names has it."""


def instance_name(farm: str, node: str) -> str:
    """The group that is this farm's part on the node."""
    return f"{farm}{_SEPARATOR}{node}"


def is_instance(group: str) -> bool:
    """Whether the leader made it for a farm."""
    return _SEPARATOR in group


def farm_of(group: str) -> str:
    """The farm of a seat; any other group is its own."""
    return group.partition(_SEPARATOR)[0]


def multicast_mac(address: str) -> bytes:
    """Where each frame for this address of a farm goes, so that all of its nodes hear it: a locally administered
    multicast address, the same on each node and another one for each farm."""
    ip = ipaddress.ip_address(address)
    if ip.version == 4:
        return b"\x03\x48" + ip.packed
    return b"\x03\x49" + zlib.crc32(ip.packed).to_bytes(4, "big")


def node_of(group: str) -> str:
    """The node of a seat; empty for any other group."""
    return group.partition(_SEPARATOR)[2]
