"""Find the TCP connections of a virtual IP that a stop of the service would interrupt, but that will end soon.

The message layouts come from sock_diag(7), linux/inet_diag.h and ``struct tcp_info`` in linux/tcp.h.
"""

import ipaddress
import socket
import struct
from collections.abc import Collection
from contextlib import closing
from enum import IntEnum

from hasys.linux.netlink import Netlink, attribute, attributes
from hasys.resources.virtual_ip.tcp_reset import (
    INET_DIAG_REQ_BYTECODE,
    NETLINK_SOCK_DIAG,
    OPEN_STATES,
    SOCK_DIAG_BY_FAMILY,
    build_address_filter,
)

QUIET_MS = 50
"""The time without data after which a connection that does not wait for a response counts as idle."""
UNANSWERED_MS = 1000
"""The time after which data that got no response no longer counts as a request."""
LONG_LIVED_SEGMENTS = 100
"""The number of received segments from which a connection counts as long-lived, like one of a connection pool."""
_INET_DIAG_INFO = 2
_SYN_RECV, _FIN_WAIT1 = 3, 4
_REQUEST = struct.Struct("=BBBxI48x")  # family, protocol, extensions, states
_REPLY = struct.Struct("=BB6x16s28x16xI")  # family, state, local address, inode
_TCP_INFO = struct.Struct("=44xI4xI84xI")  # milliseconds since data was sent and received, received segments


class Activity(IntEnum):
    """What the connections of an address are doing. A higher value is a stronger reason to delay a stop."""

    IDLE = 0
    IN_FLIGHT = 1
    """A handshake or a request on a short-lived connection is in progress."""
    UNACCEPTED = 2
    """A connection is in an accept queue, and would be reset if the listening socket were closed."""


def read_activity(addresses: Collection[str]) -> dict[str, Activity]:
    """Return the highest activity among the connections of each address. Raise ``OSError`` on failure."""
    result = dict.fromkeys(addresses, Activity.IDLE)
    bytecode = attribute(INET_DIAG_REQ_BYTECODE, build_address_filter(addresses))
    by_key = {ipaddress.ip_address(address).packed: address for address in addresses}
    with closing(Netlink(NETLINK_SOCK_DIAG)) as kernel:
        for family in (socket.AF_INET, socket.AF_INET6):
            request = _REQUEST.pack(family, socket.IPPROTO_TCP, 1 << _INET_DIAG_INFO - 1, OPEN_STATES) + bytecode
            for reply in kernel.dump(SOCK_DIAG_BY_FAMILY, request):
                reply_family, state, local, inode = _REPLY.unpack_from(reply)
                # A dual-stack socket has its IPv4 address in the last four bytes.
                address = (
                    by_key[local[:4]] if reply_family == socket.AF_INET else by_key.get(local) or by_key[local[12:]]
                )
                info = dict(attributes(reply[_REPLY.size :])).get(_INET_DIAG_INFO, b"")
                result[address] = max(result[address], _classify(state, inode, info))
    return result


def _classify(state: int, inode: int, info: bytes) -> Activity:
    if state == _SYN_RECV or len(info) < _TCP_INFO.size:
        return Activity.IN_FLIGHT
    if not inode and state != _FIN_WAIT1:  # In FIN_WAIT1, the program has closed the socket.
        return Activity.UNACCEPTED
    sent_ms, received_ms, segments = _TCP_INFO.unpack_from(info)
    is_active = min(sent_ms, received_ms) < QUIET_MS or received_ms < min(sent_ms, UNANSWERED_MS)
    return Activity.IN_FLIGHT if is_active and segments < LONG_LIVED_SEGMENTS else Activity.IDLE
