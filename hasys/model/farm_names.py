"""Names and constants for farms and their instances.

The instance of the farm ``web`` on node ``n1`` is a group named ``web@n1``.
"""

import ipaddress
import zlib

MAX_INSTANCES_PER_NODE = 50
"""The limit exists because each farm instance takes up to 600 bytes of the node's keep-alive."""
MULTICAST_PROBE_PROTOCOL = 253
"""The IP protocol number with which a farm's nodes test their multicast address (experimental, RFC 3692)."""
_SEPARATOR = "@"
"""This character cannot occur in the name of a user-defined group."""


def instance_name(farm: str, node: str) -> str:
    """Return the name of the group that is the farm's instance on ``node``."""
    return f"{farm}{_SEPARATOR}{node}"


def is_instance(group: str) -> bool:
    """Return whether the group is a farm instance, which the leader generates."""
    return _SEPARATOR in group


def farm_of(group: str) -> str:
    """Return the farm that an instance belongs to. For any other group, return the group's own name."""
    return group.partition(_SEPARATOR)[0]


def multicast_mac(address: str) -> bytes:
    """Return the multicast MAC address through which all nodes of a farm receive the frames for an IP address.

    The address is locally administered. It is the same on every node and different for each farm.
    """
    ip = ipaddress.ip_address(address)
    if ip.version == 4:
        return b"\x03\x48" + ip.packed
    return b"\x03\x49" + zlib.crc32(ip.packed).to_bytes(4, "big")


def node_of(group: str) -> str:
    """Return the node of a farm instance, or "" for any other group."""
    return group.partition(_SEPARATOR)[2]
