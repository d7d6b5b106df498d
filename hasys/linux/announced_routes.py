"""Add and delete the kernel routes that tell a BGP daemon which virtual IPs to announce.

No policy rule refers to their table, so the routes never affect forwarding. The message layout is in rtnetlink(7).
"""

import errno
import os
import socket
import struct
from collections.abc import Iterable

from hasys.linux.netlink import NLM_F_CREATE, NLM_F_EXCL, Netlink, Request, attribute

TABLE = 26739
"""The routing table. Users write this number into the configuration of their daemon, so it must not change."""
PROTOCOL = 104
"""The protocol number that marks a route as added by hasys."""

_RTM_NEWROUTE, _RTM_DELROUTE = 24, 25
_RTA_DST, _RTA_OIF, _RTA_PRIORITY, _RTA_TABLE = 1, 4, 6, 15
_RTN_UNICAST = 1
_SCOPE_LINK, _SCOPE_ANY = 253, 255
_LOOPBACK_INDEX = 1
_RTMSG = struct.Struct("=BBBBBBBBI")  # family, two prefix lengths, TOS, table, protocol, scope, type, flags
_NO_SUCH_ROUTE = (errno.ESRCH, errno.ENOENT, errno.EOPNOTSUPP, errno.EAFNOSUPPORT)
"""The errors for a route that does not exist. The last two come from a kernel without IPv6."""
_MAX_ROUTES_PER_ADDRESS = 16
"""A bound for the routes of one address, which gets another when it stays on the node under a new epoch."""


def add_route_request(address: str, metric: int) -> Request:
    """Return a request that adds the host route of an address, unless it exists with this metric."""
    body = _describe_route(address, _SCOPE_LINK) + _number(_RTA_OIF, _LOOPBACK_INDEX) + _number(_RTA_PRIORITY, metric)
    return Request(_RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, body, (errno.EEXIST,))


def delete_routes(netlink: Netlink, addresses: Iterable[str]) -> None:
    """Delete the host routes of these addresses, whatever their metrics. There may be none. May raise ``OSError``."""
    remaining = list(addresses)
    for _ in range(_MAX_ROUTES_PER_ADDRESS):
        codes = netlink.change([Request(_RTM_DELROUTE, 0, _describe_route(a, _SCOPE_ANY)) for a in remaining])
        for code in codes:
            if code and code not in _NO_SUCH_ROUTE:
                raise OSError(code, os.strerror(code))
        remaining = [address for address, code in zip(remaining, codes, strict=True) if not code]
        if not remaining:
            return


def _describe_route(address: str, scope: int) -> bytes:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    packed = socket.inet_pton(family, address)
    header = _RTMSG.pack(family, 8 * len(packed), 0, 0, 0, PROTOCOL, scope, _RTN_UNICAST, 0)
    return header + attribute(_RTA_DST, packed) + _number(_RTA_TABLE, TABLE)


def _number(kind: int, value: int) -> bytes:
    return attribute(kind, struct.pack("=I", value))
