"""Keep a node's own routes when the virtual IP that has become their source is deleted.

The OCF agent IPsrcaddr makes a virtual IP the source of the route to the node's network and of the default route. The
kernel deletes an IPv4 route together with its source, so a fence, which cannot wait for the agent's stop action, would
cut the node off until its next boot. An IPv6 route merely loses its source. The message layout is in rtnetlink(7).
"""

import socket
import struct
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import NamedTuple

from hasys.linux.netlink import IFA_F_SECONDARY, NLM_F_REPLACE, Request, RouteNetlink, attribute, attributes

_RTM_NEWROUTE, _RTM_GETROUTE = 24, 26
_RTA_DST, _RTA_OIF, _RTA_PREFSRC = 1, 4, 7
_MAIN_TABLE, _RTN_UNICAST, _RTNH_F_ONLINK = 254, 1, 0x4
_KERNEL_PROTOCOL = 2
_OTHER_PROTOCOLS = (3, 4, 16, 18)
"""Boot, static, DHCP, and keepalived as in newer versions of IPsrcaddr. A BGP daemon has too many routes to read."""
_RTMSG = struct.Struct("=BBBBBBBBI")  # family, two prefix lengths, TOS, table, protocol, scope, type, flags


class _Route(NamedTuple):
    """An IPv4 route of the main table."""

    interface: int
    destination: str
    source: str
    protocol: int
    body: bytes

    def replacement(self, source: str, protocol: int) -> Request:
        """Return the request that changes the route atomically. ``source`` may be empty."""
        *head, _, scope, kind, flags = _RTMSG.unpack_from(self.body)
        parts = [attribute(key, value) for key, value in attributes(self.body[_RTMSG.size :]) if key != _RTA_PREFSRC]
        parts += [attribute(_RTA_PREFSRC, socket.inet_aton(source))] if source else []
        header = _RTMSG.pack(*head, protocol, scope, kind, flags & _RTNH_F_ONLINK)
        return Request(_RTM_NEWROUTE, NLM_F_REPLACE, header + b"".join(parts))


def detach_own_routes(netlink: RouteNetlink, addresses: Collection[str]) -> None:
    """Make the node's own routes independent of addresses that are about to be deleted.

    Errors are ignored, because the deletion must follow in any case.
    """
    if any(":" not in address for address in addresses):
        with suppress(OSError):
            netlink.change(list(_plan_replacements(netlink, addresses)))


def _plan_replacements(netlink: RouteNetlink, addresses: Collection[str]) -> Iterator[Request]:
    own = {
        (item.index, str(item.network)): item.address
        for item in netlink.addresses()
        if item.family == socket.AF_INET
        and item.prefix < 32
        and not (item.added_by_hasys or item.flags & IFA_F_SECONDARY)
        and not (item.address in addresses or item.address.startswith("127."))
    }
    routes = list(_dump(netlink, _KERNEL_PROTOCOL))
    intact = {route[:2] for route in routes} - {route[:2] for route in routes if route.source in addresses}
    if own.keys() <= intact:  # This is the usual case, and each further dump would delay a fence.
        return
    routes += [route for protocol in _OTHER_PROTOCOLS for route in _dump(netlink, protocol)]
    doomed = [route for route in routes if route.source in addresses]
    # Any other route with such a source was added for the group, whose next start may rely on its absence.
    interfaces = {route.interface for route in doomed if route[:2] in own}
    for route in doomed:
        if route[:2] in own:
            yield route.replacement(own[route[:2]], _KERNEL_PROTOCOL)
        elif route.destination == "0.0.0.0/0" and route.interface in interfaces:
            yield route.replacement("", route.protocol)


def _dump(netlink: RouteNetlink, protocol: int) -> Iterator[_Route]:
    request = _RTMSG.pack(socket.AF_INET, 0, 0, 0, _MAIN_TABLE, protocol, 0, _RTN_UNICAST, 0)
    for body in netlink.dump(_RTM_GETROUTE, request):
        _, prefix, _, _, table, found_protocol, *_ = _RTMSG.unpack_from(body)
        if (table, found_protocol) == (_MAIN_TABLE, protocol):  # The kernel filters only since Linux 4.20.
            values = dict(attributes(body[_RTMSG.size :]))
            destination, source = (socket.inet_ntoa(values.get(key, bytes(4))) for key in (_RTA_DST, _RTA_PREFSRC))
            interface = int.from_bytes(values.get(_RTA_OIF, b""), sys.byteorder)
            yield _Route(interface, f"{destination}/{prefix}", source, protocol, body)
