"""Complete the address that the user gave for a virtual IP."""

import re
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address, ip_interface

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.programs import query
from hasys.workflows.per_site_virtual_ips import VirtualAddress, parse_virtual_address


def list_local_addresses() -> list[str]:
    """Return the addresses of this machine, with their prefix lengths."""
    return re.findall(r"inet6? (\S+/\d+)", query("ip", "-oneline", "address", "show", "scope", "global"))


def complete_address(text: str, local_addresses: Iterable[str]) -> VirtualAddress:
    """Parse an address. Without a prefix length, it gets that of this machine's network that contains it."""
    with suppress(ValueError):
        address = ip_address(text)
        networks = (ip_interface(local).network for local in local_addresses)
        if lengths := [network.prefixlen for network in networks if address in network]:
            return ip_interface((address, max(lengths)))
        raise Refused(
            msg(
                "protect.address_outside_networks",
                "{address} is in none of this machine's networks; correct it, or add its prefix length",
                address=text,
            )
        )
    return parse_virtual_address(text)
