"""Send tickle ACKs, which make clients drop their connections to the previous holder of an address.

A client accepts a reset only with the exact sequence number, which the new holder does not know. A tickle is a segment
with wrong sequence numbers. The client answers it with an ACK that has the right ones, and this machine's kernel, which
has no such connection, answers that ACK with a valid reset. A tickle for a connection that does exist here
therefore causes only a duplicate ACK.
"""

import socket
import struct
from collections.abc import Collection
from contextlib import suppress

from hasys.linux import conntrack
from hasys.linux.netlink import attach_filter
from hasys.resources.virtual_ip.connections import PORTS_BYTES, Connection, abort_local_clients, family_of, pack_address

ACK, SYN_ACK = 0x10, 0x12
TICKLE_FLAGS = (ACK, SYN_ACK)
"""The two forms of a tickle, in the order in which they are sent.

Every TCP stack answers the ACK, but a stateful firewall at the client drops it as out of window. Linux's connection
tracking passes the SYN-ACK as a possible retransmission, and the client answers it with a challenge ACK (RFC 5961).
"""
CONNTRACK_SECONDS = 10
"""The lifetime of the connection tracking entry of a tickled connection. It is the kernel's default after a reset."""
SEND_BUFFER_BYTES = 64 << 20
"""The limit of the send buffer. Tickles for a client that does not answer ARP stay in the buffer for three seconds, and
must leave room for the others."""

_SO_SNDBUFFORCE = 32
_REJECT_ALL = [(0x06, 0, 0, 0)]
_WINDOW = 1024
_HEADER_BYTES = 20
_HEADER = struct.Struct("!4s8xHHH2x")  # ports, zero sequence numbers, header length and flags, window, checksum


def build_segment(local: bytes, connection: Connection, flags: int) -> bytes:
    """Return the TCP header of a tickle from the packed address ``local``."""
    control = _HEADER_BYTES // 4 << 12 | flags
    # A number is congruent to the sum of its 16-bit words modulo 0xFFFF, which is the sum that RFC 1071 defines.
    total = int.from_bytes(local + connection) + socket.IPPROTO_TCP + _HEADER_BYTES + control + _WINDOW
    return _HEADER.pack(connection, control, _WINDOW, -total % 0xFFFF)


def send_tickles(address: str, connections: Collection[Connection]) -> int:
    """Tickle these connections of a local address, and return for how many the kernel accepted a packet.

    The call does not wait for the network. It raises ``OSError`` if the address is not on this machine.
    """
    family, local = family_of(address), pack_address(address)
    with socket.socket(family, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_TCP) as raw:
        attach_filter(raw, _REJECT_ALL)  # A raw socket receives a copy of every TCP packet.
        raw.bind((address, 0))
        with suppress(PermissionError):  # In a user namespace, the default size must do.
            raw.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, SEND_BUFFER_BYTES)
        if family == socket.AF_INET6:
            with suppress(OSError):
                abort_local_clients(address, connections)
        _open_firewall(family, local, connections)
        peers = {peer: (socket.inet_ntop(family, peer), 0) for peer in {c[PORTS_BYTES:] for c in connections}}
        sent = set()
        for flags in TICKLE_FLAGS:
            for connection in connections:
                try:
                    raw.sendto(build_segment(local, connection, flags), peers[connection[PORTS_BYTES:]])
                except OSError:  # This client has no route, or a filter or a full queue dropped the packet.
                    continue
                sent.add(connection)
    return len(sent)


def _open_firewall(family: int, local: bytes, connections: Collection[Connection]) -> None:
    """Enter the connections into this machine's connection tracking table, if it has one.

    A strict firewall would otherwise drop the clients' answers. Moreover, a tickle would create an entry with this
    machine as the initiator, and the client's next SYN from the same port would be invalid until that entry expires.
    """
    if conntrack.is_in_use():
        with suppress(OSError):  # The kernel lacks CONFIG_NF_CT_NETLINK. Most firewalls pass the tickles anyway.
            flows = ((c[PORTS_BYTES:], c[2:PORTS_BYTES], local, c[:2]) for c in connections)
            conntrack.add_closed_flows(family, flows, CONNTRACK_SECONDS)
