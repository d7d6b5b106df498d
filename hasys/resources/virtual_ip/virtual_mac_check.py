"""Check that the network delivers the frames of a virtual MAC address.

Hypervisors and switches with port security silently drop frames for a MAC address that they do not expect. The frames
themselves are rewritten by the guard (:mod:`hasys.guard.virtual_mac`).
"""

import ipaddress
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress

import anyio

from hasys.linux.netlink import ETHERNET, Link, attach_filter
from hasys.model.coded_messages import msg
from hasys.resources.virtual_ip import announce
from hasys.resources.virtual_ip.addresses import AddressTable, AssignedAddress
from hasys.util.async_commands import run_abandonable

CHECK_INTERVAL_SECONDS = 10.0
"""The time between checks while the network delivers the frames."""
REPLY_TIMEOUT_SECONDS = 1.0
MAX_UNANSWERED = 4
"""The number of unanswered checks in a row after which the resource is degraded.

They take longer than the network monitor needs to notice that a neighbor has failed.
"""
MAX_NEIGHBORS = 3
_LOAD_16, _JUMP_IF_EQUAL, _RETURN = 0x28, 0x15, 0x06
"""Instructions of classic BPF (linux/filter.h)."""
_RECIPIENT_OFFSET = 38
"""The offset in an Ethernet frame of both the target address of ARP and the destination address of IPv6."""


async def check_delivery(
    desired: AssignedAddress,
    mac: str,
    addresses: AddressTable,
    get_neighbors: Callable[[str], Sequence[str]],
    report: Callable[[str], None],
) -> None:
    """Report a problem while neighbors answer the node's own MAC address but not ``mac``. Run until cancelled.

    ``get_neighbors`` returns the neighbors that answer this node on an interface. ``report`` receives "" if there is no
    problem.
    """
    unanswered = 0
    while True:
        link, neighbors = addresses.link(desired.interface), _in_subnet(desired, get_neighbors(desired.interface))
        if link is not None and link.hardware != ETHERNET:
            report(
                msg(
                    "virtual_mac.not_ethernet",
                    "{interface} is not an Ethernet interface; remove virtualMAC from the VirtualIP",
                    interface=link.name,
                )
            )
            return
        is_answered = True  # Without a neighbor to ask, there is no evidence of a fault.
        if link is not None and neighbors:
            with suppress(OSError):  # The link is down, which is reported separately.
                is_answered = await run_abandonable(is_reply_delivered, link, desired.address, neighbors)
        unanswered = 0 if is_answered else unanswered + 1
        report(_undelivered_message(mac) if unanswered >= MAX_UNANSWERED else "")
        if not unanswered:
            await anyio.sleep(CHECK_INTERVAL_SECONDS if neighbors else REPLY_TIMEOUT_SECONDS)


def _in_subnet(assigned: AssignedAddress, neighbors: Sequence[str]) -> list[str]:
    """Return a few of the neighbors that are in the subnet of the address. Others may ignore a query from it."""
    subnet = ipaddress.ip_interface(f"{assigned.address}/{assigned.prefix}").network
    same_version = (n for n in map(ipaddress.ip_address, neighbors) if n.version == subnet.version)
    return [str(n) for n in same_version if n in subnet or n.is_link_local][:MAX_NEIGHBORS]


def _undelivered_message(mac: str) -> str:
    return msg(
        "virtual_mac.not_delivered",
        t"the network drops the frames of the virtual MAC address {mac}; allow it in the hypervisor or the "
        t"switch, or remove virtualMAC from the VirtualIP",
    )


def is_reply_delivered(link: Link, address: str, neighbors: Sequence[str]) -> bool:
    """Query neighbors from ``address``, and return whether a reply arrives. Blocks, and may raise ``OSError``.

    The address filter gives the queries the virtual MAC address, so the replies are sent to that address too.
    """
    ip = ipaddress.ip_address(address)
    # An ARP reply to the address, or a neighbor advertisement to it, as pairs of frame offset and 16-bit value.
    ethertype, fields = (0x0806, [(20, 2)]) if ip.version == 4 else (0x86DD, [(20, 0x3AFF), (54, 0x8800)])
    fields += [(_RECIPIENT_OFFSET + i, int.from_bytes(ip.packed[i : i + 2])) for i in range(0, len(ip.packed), 2)]
    program = []
    for number, (offset, value) in enumerate(fields):
        program += [(_LOAD_16, 0, 0, offset), (_JUMP_IF_EQUAL, 0, 2 * (len(fields) - number) - 1, value)]
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0) as sock:
        attach_filter(sock, [*program, (_RETURN, 0, 0, 1), (_RETURN, 0, 0, 0)])
        sock.bind((link.name, ethertype))
        sock.settimeout(REPLY_TIMEOUT_SECONDS)
        for frame in announce.build_queries(address, link, neighbors):
            sock.send(frame)
        try:
            sock.recv(1)
        except TimeoutError:
            return False
    return True
