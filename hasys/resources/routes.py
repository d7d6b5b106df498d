"""Routes that the kernel drops together with a virtual address, or with the link below it, come back with it.

A step of a flow may set a route through the network of a virtual address. When that address is lost and repaired, the
route is gone: the kernel takes away those that name the address as their source, and with the last address of an
interface, or with its link, all of its routes. It does so in silence, while it tells what people or programs delete. So
the routes to bring back are those that are known and were not deleted, and those that were deleted together with the
address: a network service that starts anew clears away what it did not make. Routing daemons look after their own, and
who gave the machine its own addresses after the routes through their networks.
"""

from __future__ import annotations

import errno
import ipaddress
import socket
import struct
import time
from collections.abc import Callable, Collection, Iterable
from typing import NamedTuple

from hasys.netlink import (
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
"""Multicast groups LINK, IPV4_IFADDR, IPV4_ROUTE, IPV6_IFADDR and IPV6_ROUTE."""
FAMILIES = (socket.AF_INET, socket.AF_INET6)
STATIC_PROTOCOLS = (3, 4)
"""RTPROT_BOOT, which is what ``ip route`` says, and RTPROT_STATIC."""
RTA_OIF, RTA_GATEWAY, RTA_PREFSRC, RTA_CACHEINFO = 4, 5, 7, 12
RTM_F_PREFIX, RTNH_F_ONLINK = 0x800, 0x4
CORRELATION_SECONDS = 1.0
"""Seconds between the end of a route and that of its address that are one event."""
_RTMSG = struct.Struct("=BBBBBBBBI")  # family, two lengths, tos, table, protocol, scope, type, flags
_IFADDR = struct.Struct("=BBBBI")
_IFINFO = struct.Struct("=BxHiII")


class _Route(NamedTuple):
    """One that leaves by one interface."""

    payload: bytes
    """The message that makes it, but for the interface: that may be made anew and have another number then."""
    interface: int
    family: int
    source: bytes
    gateway: bytes
    """Packed, as the source is; empty: none is named."""


class RouteTracker:
    """Of the network namespace in which it was made. Calls do not wait for anything but the kernel's lists."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_ROUTE)
        protocol_offset = 16 + 5  # of a route: behind the header
        attach_filter(
            self._events,
            [
                (0x28, 0, 0, 4),  # the message's type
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
        """In the order in which they were made."""
        self._deleted: dict[_Route, float] = {}
        """Lately, and when."""
        self._link_names: dict[int, str] = {}
        """Of interfaces, also of those that are gone."""
        self._stale = True
        self._down: set[int] = set()
        self._recovered: set[int] = set()
        """Interfaces that are down, and that were since the last look."""
        self._deleted_sources: set[bytes] = set()
        """Sources of known routes, that were deleted."""

    def close(self) -> None:
        self._events.close()

    def refresh(self, rtnetlink: RouteNetlink, addresses: Collection[InterfaceAddress]) -> None:
        """Take in what happened; an interface that is up again gets its routes back. Raises ``OSError``."""
        self._process_events()
        if self._recovered:
            self._restore(rtnetlink, addresses, self._recovered, self._known)
        if self._stale:
            self._link_names = {link.index: link.name for link in rtnetlink.links()}
            self._known, self._deleted, self._stale = dict.fromkeys(_dump_routes(rtnetlink)), {}, False

    def invalidate(self) -> None:
        """Addresses were taken away on purpose: what went with them stays away."""
        self._stale = True

    def restore(
        self, rtnetlink: RouteNetlink, addresses: Iterable[InterfaceAddress], interfaces: Collection[int]
    ) -> None:
        """Make the routes again that were lost with virtual addresses of these interfaces. Raises ``OSError``."""
        self._process_events()
        self._restore(rtnetlink, addresses, interfaces, (*self._known, *self._deleted))

    def _restore(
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
                del self._known[route]  # else it went with its link or its source: some kernels tell of that, too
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
    """Without what only describes its present state."""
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
    """Whether it is there thanks to a virtual address alone."""
    on_link = [a for a in addresses if a.index == route.interface and a.family == route.family and not a.link_local]
    virtual, native = [a for a in on_link if a.added_by_hasys], [a for a in on_link if not a.added_by_hasys]
    if route.source:
        return any(socket.inet_pton(route.family, a.address) == route.source for a in virtual)
    if route.gateway and not (gateway := ipaddress.ip_address(route.gateway)).is_link_local:
        return any(gateway in a.network for a in virtual) and not any(gateway in a.network for a in native)
    return bool(virtual) and not native


def _creation_flags(route: _Route) -> int:
    """An IPv6 route outlives its source and only forgets it: then it is there and must be replaced."""
    replaced = route.family == socket.AF_INET6 and route.source
    return NLM_F_CREATE | (NLM_F_REPLACE if replaced else NLM_F_EXCL)
