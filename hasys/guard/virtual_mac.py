"""Make an interface use a virtual MAC address for the traffic of one virtual IP.

The address filter rewrites frames after it has checked the lease, so only the holder of a group sends from the MAC
address. No interface is created, and no kernel setting changes. See docs/development/architecture/addresses.md.
"""

import errno
import os
import socket
import struct
from collections.abc import Collection, Iterable

from hasys.guard.fence_plan_entries import AddressEntry
from hasys.linux.netlink import ETHERNET, NLM_F_CREATE, Link, Netlink, Request, attribute
from hasys.model.coded_messages import msg
from hasys.model.value_class import ordered_value_class

_RTM_NEWNEIGH, _RTM_DELNEIGH, _NDA_LLADDR, _NUD_PERMANENT, _NTF_SELF = 28, 29, 2, 0x80, 0x02
_NDMSG = struct.Struct("=BxxxiHBB")  # family, interface index, state, flags, type
_OPTION_MAC = "@th,208,48"
"""The MAC address in the first option of a neighbor solicitation or advertisement."""
_RESERVED = "@th,48,16"
"""Two bytes that are reserved in both messages."""


@ordered_value_class
class VirtualMac:
    """The virtual MAC address of a virtual IP on an existing interface."""

    interface: str
    index: int
    address: str
    mac: str
    own_mac: str
    """The MAC address of the interface itself."""


def planned_macs(entries: Iterable[AddressEntry], links: Iterable[Link]) -> frozenset[VirtualMac]:
    """Return the virtual MAC addresses that these plan entries need on the Ethernet interfaces among ``links``."""
    ethernet = {link.name: link for link in links if link.hardware == ETHERNET}
    return frozenset(
        VirtualMac(link.name, link.index, entry.address, entry.mac, link.mac.hex(":"))
        for entry in entries
        if (link := ethernet.get(entry.interface))
    )


def interface_rules(interface: str, macs: Iterable[VirtualMac]) -> tuple[list[str], list[str]]:
    """Return the nftables rules to append to the ingress chain and to the egress chain of an interface."""
    ingress, egress = list[str](), list[str]()
    for virtual in sorted(macs):
        address, mac = virtual.address, virtual.mac
        if virtual.interface != interface:
            if ":" not in address:  # Linux answers ARP requests for an address on all of its interfaces.
                egress.append(f"arp operation reply arp saddr ip {address} arp saddr ether != {mac} drop")
            continue
        # The IP destination is not checked, because clients may use the virtual IP as their gateway.
        ingress.append(f"ether daddr {mac} ether daddr set {virtual.own_mac} meta pkttype set host")
        if ":" in address:
            egress += [f"ip6 saddr {address} ether saddr set {mac}", _neighbor_discovery_rule(virtual)]
        else:
            egress += [
                f"ip saddr {address} ether saddr set {mac}",
                f"arp saddr ip {address} arp saddr ether set {mac} ether saddr set {mac}",
            ]
    return ingress, egress


def _neighbor_discovery_rule(virtual: VirtualMac) -> str:
    """Return the rule that replaces the MAC address inside the neighbor discovery messages of a virtual IP.

    nftables cannot update the ICMPv6 checksum at the egress hook. The rule therefore keeps the checksum valid by adding
    the difference between the two MAC addresses to a reserved field, which receivers must ignore (RFC 4861 section 4).
    """
    old, new = (int(mac.replace(":", ""), 16) for mac in (virtual.own_mac, virtual.mac))
    # The checksum is a sum of 16-bit words modulo 0xFFFF, and a number is congruent to the sum of its words.
    difference = (old - new) % 0xFFFF
    return (
        f"ip6 saddr {virtual.address} icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} {_OPTION_MAC} {old:#x} "
        f"{_OPTION_MAC} set {new:#x} {_RESERVED} set {difference:#x}"
    )


class UnicastFilter:
    """Makes network cards and bridges deliver the frames for virtual MAC addresses, as ``bridge fdb add`` does.

    The kernel keeps the entries when the guard exits, so that a restart of the guard does not interrupt traffic.
    """

    def __init__(self, netlink: Netlink) -> None:
        self._netlink = netlink
        self._entries: frozenset[tuple[int, str]] = frozenset()

    def update(self, macs: Collection[VirtualMac]) -> None:
        """Add the entries for ``macs``, and remove those that are no longer needed. Raise ``OSError`` on failure."""
        desired = frozenset((virtual.index, virtual.mac) for virtual in macs)
        # An entry that cannot be removed has disappeared together with its interface.
        self._netlink.change([_request(_RTM_DELNEIGH, 0, *entry) for entry in self._entries - desired])
        self._entries = desired
        # Existing entries are sent again, because some drivers lose them when the interface is reset.
        for code in self._netlink.change([_request(_RTM_NEWNEIGH, NLM_F_CREATE, *entry) for entry in desired]):
            if code:
                error = os.strerror(code)
                raise OSError(msg("virtual_mac.not_added", t"cannot add a virtual MAC address: {error}"))


def _request(kind: int, flags: int, index: int, mac: str) -> Request:
    header = _NDMSG.pack(socket.AF_BRIDGE, index, _NUD_PERMANENT, _NTF_SELF, 0)
    return Request(kind, flags, header + attribute(_NDA_LLADDR, bytes.fromhex(mac.replace(":", ""))), (errno.EEXIST,))
