"""A load balancer whose file has no instance of VRRP: its addresses stood in the machines' own network settings."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Sequence
from contextlib import suppress

from hasys.api.schema import formats
from hasys.importing.keepalived.addresses import device as device_of
from hasys.importing.keepalived.addresses import interface_fault
from hasys.importing.keepalived.blocks import Entry
from hasys.importing.keepalived.ledger import Ledger
from hasys.importing.result import Imported, label, nodes_of

_GROUP = "load-balancer"


def add_group(made: Imported, ledger: Ledger, nodes: Sequence[str], interface: str) -> None:
    """A group with the addresses of the virtual servers; without any, each of them is left with what to do about it."""
    servers = ledger.blocks("virtual_server")
    found = {address: entry for server in servers for address, entry in _addresses(ledger, server)}
    if not found:
        for one in (*servers, *ledger.blocks("virtual_server_group")):
            ledger.take_whole(one)
            ledger.leave(
                one, "it names no address: add a vrrp_instance with the one that clients use, and import again"
            )
        return
    group = made.add("Group", _GROUP, {"nodes": nodes_of(nodes)})
    static = {entry.name: entry for block in ledger.blocks("static_ipaddress") for entry in block.inside}
    for address, entry in found.items():
        own = next((one for text, one in static.items() if text.partition("/")[0] == address), None)
        whole, device = f"{address}/{ipaddress.ip_address(address).max_prefixlen}", interface
        if own is not None:
            ledger.take(own)
            whole = whole if formats.ip_prefix(own.name) else own.name
            device = device_of(own) or interface
        device = "eth0" if interface_fault(device) else device
        made.add("VirtualIP", label(f"ip-{address}", "ip"), {"address": whole, "interface": device}, group)
        made.note(
            f"{address} has no vrrp_instance: from now on it is on the Active node alone, on {device}: change"
            " that if it is wrong. Take it out of the machines' own network settings",
            entry.line,
        )


def _addresses(ledger: Ledger, server: Entry) -> Iterator[tuple[str, Entry]]:
    """Of one virtual server, or of the list that it names."""
    named = [(server.words[1:], server)]
    if server.words[1:2] == ("group",):
        lists = [one for one in ledger.blocks("virtual_server_group") if one.words[1:2] == server.words[2:3]]
        named = [(line.words, line) for one in lists[-1:] for line in one.inside]
    for words, entry in named:
        with suppress(ValueError):
            address = ipaddress.ip_address(words[0] if words else "")
            if not formats.ip_prefix(f"{address}/{address.max_prefixlen}"):
                yield str(address), entry
