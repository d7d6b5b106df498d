"""Restore the routes that the kernel drops together with a virtual IP or with its link.

A start step may add a route through the network of a virtual IP. When that address is lost and repaired, the route is
gone. The kernel removes the routes that use the address as their source, and all routes of an interface that loses its
last address or its link. It does so without a notification, whereas it does report deletions by users and programs.

Two kinds of route are therefore restored: known routes that were never deleted, and routes that were deleted together
with the address. The latter happens when a network service restarts and clears whatever it did not create. Routing
daemons restore their own routes. Routes through the machine's native networks are left to whatever configured those
addresses.
"""

import errno
import ipaddress
import socket
import struct
import time
from collections.abc import Callable, Collection, Iterable
from typing import NamedTuple

from hasys.linux.netlink import (
    IFA_ADDRESS,
    IFA_LOCAL,
    IFF_UP,
    IFLA_IFNAME,
    NETLINK_ROUTE,
    NLM_F_CREATE,
    NLM_F_EXCL,
    NLM_F_REPLACE,
    RTM_DELADDR,
    RTM_NEWADDR,
    InterfaceAddress,
    Request,
    RouteNetlink,
    attach_filter,
    attribute,
    attributes,
    messages,
    read_events,
)

RTM_NEWLINK, RTM_NEWROUTE, RTM_DELROUTE, RTM_GETROUTE = 16, 24, 25, 26
RTMGRP = 0x1 | 0x10 | 0x40 | 0x100 | 0x400
"""The multicast groups LINK, IPV4_IFADDR, IPV4_ROUTE, IPV6_IFADDR and IPV6_ROUTE."""
FAMILIES = (socket.AF_INET, socket.AF_INET6)
STATIC_PROTOCOLS = (3, 4)
"""RTPROT_BOOT, which ``ip route`` uses by default, and RTPROT_STATIC."""
RTA_OIF, RTA_GATEWAY, RTA_PREFSRC, RTA_CACHEINFO = 4, 5, 7, 12
RTM_F_PREFIX, RTNH_F_ONLINK = 0x800, 0x4
CORRELATION_SECONDS = 1.0
"""The deletions of a route and of its address count as one event if they are at most this far apart."""
_RTMSG = struct.Struct("=BBBBBBBBI")  # family, two lengths, tos, table, protocol, scope, type, flags
_IFADDR = struct.Struct("=BBBBI")
_IFINFO = struct.Struct("=BxHiII")


class _Route(NamedTuple):
    """A route with a single outgoing interface."""

    payload: bytes
    """The message that creates the route, without the interface, whose index changes if it is recreated."""
    interface: int
    family: int
    source: bytes
    gateway: bytes
    """The packed gateway address. Like ``source``, it is empty if the route has none."""


class RouteTracker:
    """A tracker of the static routes in the network namespace where it was created.

    Its methods block only for kernel dumps.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_ROUTE)
        protocol_offset = 16 + 5  # The route's protocol field, after the netlink header.
        attach_filter(
            self._events,
            [
                (0x28, 0, 0, 4),  # Load the message type.
                (0x15, 1, 0, socket.htons(RTM_NEWROUTE)),
                (0x15, 0, 3, socket.htons(RTM_DELROUTE)),
                (0x30, 0, 0, protocol_offset),
                (0x15, 1, 0, STATIC_PROTOCOLS[0]),
                (0x15, 0, 1, STATIC_PROTOCOLS[1]),
                (0x06, 0, 0, 0xFFFFFFFF),
                (0x06, 0, 0, 0),
            ],
        )
        self._events.bind((0, RTMGRP))
        self._known: dict[_Route, None] = {}
        """The known routes, in the order of their creation."""
        self._deleted: dict[_Route, float] = {}
        """Recently deleted routes, with the time of deletion."""
        self._link_names: dict[int, str] = {}
        """Interface names by index, including interfaces that no longer exist."""
        self._stale = True
        self._down: set[int] = set()
        self._recovered: set[int] = set()
        """The interfaces that are down, and those that have come back up since the last refresh."""
        self._deleted_sources: set[bytes] = set()
        """The deleted addresses that are the source of a known route."""

    def close(self) -> None:
        self._events.close()

    def refresh(self, rtnetlink: RouteNetlink, addresses: Collection[InterfaceAddress]) -> None:
        """Process pending events and restore the routes of interfaces that are up again.

        Raise ``OSError`` on failure.
        """
        self._process_events()
        if self._recovered:
            self._recreate_missing_routes(rtnetlink, addresses, self._recovered, self._known)
        if self._stale:
            self._link_names = {link.index: link.name for link in rtnetlink.links()}
            self._known, self._deleted, self._stale = dict.fromkeys(_dump_routes(rtnetlink)), {}, False

    def forget_known_routes(self) -> None:
        """Forget the known routes after addresses were removed on purpose, so that their routes are not restored."""
        self._stale = True

    def restore_lost_routes(
        self, rtnetlink: RouteNetlink, addresses: Iterable[InterfaceAddress], interfaces: Collection[int]
    ) -> None:
        """Recreate the routes that were lost with virtual IPs on these interfaces. Raise ``OSError`` on failure."""
        self._process_events()
        self._recreate_missing_routes(rtnetlink, addresses, interfaces, (*self._known, *self._deleted))

    def _recreate_missing_routes(
        self,
        rtnetlink: RouteNetlink,
        addresses: Iterable[InterfaceAddress],
        interfaces: Collection[int],
        candidates: Iterable[_Route],
    ) -> None:
        assigned = [a for a in addresses if a.index in interfaces]
        existing = frozenset(_dump_routes(rtnetlink))
        by_name = {self._link_names.get(index): index for index in interfaces}
        lost = []
        for candidate in candidates:
            index = by_name.get(self._link_names.get(candidate.interface))
            route = candidate._replace(interface=index or 0)
            if index and route not in existing and _depends_on_virtual_ip(route, assigned):
                body = route.payload + attribute(RTA_OIF, struct.pack("=I", index))
                lost.append(Request(RTM_NEWROUTE, _creation_flags(route), body, (errno.EEXIST,)))
        rtnetlink.change(lost)
        self._recovered -= {*interfaces}

    def _process_events(self) -> None:
        self._drain_socket()
        cutoff = self._clock() - CORRELATION_SECONDS
        self._deleted = {route: deleted_at for route, deleted_at in self._deleted.items() if deleted_at > cutoff}

    def _drain_socket(self) -> None:
        for data in read_events(self._events):
            self._stale |= not data
            for kind, _, _, body in messages(data):
                self._handle_event(kind, body)

    def _handle_event(self, kind: int, body: bytes) -> None:
        if kind == RTM_NEWLINK:
            _, _, index, flags, _ = _IFINFO.unpack_from(body)
            attrs = dict(attributes(body[_IFINFO.size :]))
            self._link_names[index] = attrs.get(IFLA_IFNAME, b"").rstrip(b"\0").decode(errors="replace")
            if not flags & IFF_UP:
                self._down.add(index)
            elif index in self._down:
                self._down.discard(index)
                self._recovered.add(index)
        elif kind in (RTM_NEWADDR, RTM_DELADDR):
            attrs = dict(attributes(body[_IFADDR.size :]))
            address = attrs.get(IFA_LOCAL) or attrs.get(IFA_ADDRESS, b"")
            if kind == RTM_NEWADDR:
                self._deleted_sources.discard(address)
            elif any(route.source == address for route in self._known):
                self._deleted_sources.add(address)
        elif kind in (RTM_NEWROUTE, RTM_DELROUTE) and (route := _parse_route(body)) is not None:
            if kind == RTM_NEWROUTE:
                self._known[route] = None
                self._deleted.pop(route, None)
            elif (
                route in self._known and route.interface not in self._down and route.source not in self._deleted_sources
            ):
                del self._known[route]  # Some kernels also report routes lost with their link or source.
                self._deleted[route] = self._clock()


def _dump_routes(rtnetlink: RouteNetlink) -> list[_Route]:
    requests = (
        _RTMSG.pack(family, 0, 0, 0, 0, protocol, 0, 0, RTM_F_PREFIX)
        for family in FAMILIES
        for protocol in STATIC_PROTOCOLS
    )
    return [
        route
        for request in requests
        for body in rtnetlink.dump(RTM_GETROUTE, request)
        if (route := _parse_route(body)) is not None
    ]


def _parse_route(body: bytes) -> _Route | None:
    """Parse a route message without its transient state. Return None unless it is a static route with one interface."""
    family, *numbers, flags = _RTMSG.unpack_from(body)
    attrs = dict(attributes(body[_RTMSG.size :]))
    if numbers[4] not in STATIC_PROTOCOLS or RTA_OIF not in attrs:
        return None
    packed_attrs = b"".join(
        attribute(kind, value) for kind, value in attrs.items() if kind not in (RTA_OIF, RTA_CACHEINFO)
    )
    payload = _RTMSG.pack(family, *numbers, flags & RTNH_F_ONLINK) + packed_attrs
    (interface,) = struct.unpack("=I", attrs[RTA_OIF])
    return _Route(payload, interface, family, attrs.get(RTA_PREFSRC, b""), attrs.get(RTA_GATEWAY, b""))


def _depends_on_virtual_ip(route: _Route, addresses: Iterable[InterfaceAddress]) -> bool:
    """Return whether the route exists only because of a virtual IP."""
    on_link = [a for a in addresses if a.index == route.interface and a.family == route.family and not a.link_local]
    virtual, native = [a for a in on_link if a.added_by_hasys], [a for a in on_link if not a.added_by_hasys]
    if route.source:
        return any(socket.inet_pton(route.family, a.address) == route.source for a in virtual)
    if route.gateway and not (gateway := ipaddress.ip_address(route.gateway)).is_link_local:
        return any(gateway in a.network for a in virtual) and not any(gateway in a.network for a in native)
    return bool(virtual) and not native


def _creation_flags(route: _Route) -> int:
    """Return the netlink flags that recreate the route.

    An IPv6 route outlives its source address and merely loses that attribute, so it must be replaced.
    """
    replaced = route.family == socket.AF_INET6 and route.source
    return NLM_F_CREATE | (NLM_F_REPLACE if replaced else NLM_F_EXCL)
