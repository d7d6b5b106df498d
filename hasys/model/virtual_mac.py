"""The MAC address that can move between nodes together with a virtual IP."""

import hashlib
import ipaddress
import re

from hasys.model.coded_messages import msg

AUTO = "auto"
"""The value of ``virtualMAC`` that derives the MAC address from the IP address."""

_MAC = re.compile(r"[0-9a-f]{2}(:[0-9a-f]{2}){5}", re.IGNORECASE)


def is_unicast_mac(text: str) -> bool:
    """Return whether ``text`` is a MAC address with colons that a single interface can have."""
    return bool(_MAC.fullmatch(text)) and not int(text[:2], 16) & 1 and text != "00:00:00:00:00:00"


def egress_hook_message() -> str:
    """Return why a node without the netdev egress hook cannot send from another MAC address."""
    return msg(
        "address_filter.needs_egress_hook",
        "virtualMAC and 'ingress: Multicast' need the netdev egress hook, which this node's kernel or nftables lacks; "
        "remove the setting, or upgrade to Linux 5.16 and nftables 1.0.2",
    )


def resolve(setting: str, address: str) -> str:
    """Return the MAC address in lower case that a ``virtualMAC`` setting gives ``address``, or "" if there is none.

    A derived address is locally administered. For IPv4 it contains the IP address, so two clusters on one network never
    choose the same one. Nodes of different versions must agree on it, so the derivation must not change.
    """
    if setting != AUTO:
        return setting.lower()
    ip = ipaddress.ip_address(address)
    mac = b"\x02\x68" + ip.packed if ip.version == 4 else b"\x06" + hashlib.sha256(ip.packed).digest()[:5]
    return mac.hex(":")
