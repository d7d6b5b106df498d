"""A minimal rtnetlink client for the links and addresses of the network namespace in which its socket was created.

The message layouts are in netlink(7), rtnetlink(7), linux/if_link.h, linux/if_addr.h and linux/ip.h.
"""

import ctypes
import errno
import ipaddress
import os
import socket
import struct
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from hasys.model.value_class import value_class

NETLINK_ROUTE = 0
NLMSG_ERROR, NLMSG_DONE = 2, 3
NLM_F_REQUEST, NLM_F_ACK, NLM_F_DUMP_INTR, NLM_F_DUMP = 0x1, 0x4, 0x10, 0x300
NLM_F_REPLACE, NLM_F_EXCL, NLM_F_CREATE = 0x100, 0x200, 0x400
RTM_GETLINK, RTM_SETLINK, RTM_NEWADDR, RTM_DELADDR, RTM_GETADDR = 18, 19, 20, 21, 22
IFLA_ADDRESS, IFLA_BROADCAST, IFLA_IFNAME, IFLA_MASTER, IFLA_LINKINFO, IFLA_AF_SPEC = 1, 2, 3, 10, 18, 26
IFLA_INFO_SLAVE_KIND, IFLA_PROP_LIST, IFLA_ALT_IFNAME = 4, 52, 53
IFLA_INET_CONF = 1
IPV4_DEVCONF_PROMOTE_SECONDARIES = 20
IFA_ADDRESS, IFA_LOCAL, IFA_CACHEINFO, IFA_FLAGS, IFA_RT_PRIORITY, IFA_PROTO = 1, 2, 6, 8, 9, 11
IFA_F_SECONDARY, IFA_F_NODAD, IFA_F_DEPRECATED, IFA_F_PERMANENT = 0x01, 0x02, 0x20, 0x80
"""Secondary applies only to IPv4. NODAD applies only to IPv6 and skips duplicate address detection (1 s or more)."""
IFF_UP, IFF_LOWER_UP = 0x1, 0x10000
ETHERNET, INFINIBAND = 1, 32
"""The hardware types from linux/if_arp.h."""
IFAPROT_HASYS = 0x68
"""The ``IFA_PROTO`` value that marks an address as added by hasys, of any cluster. Linux stores it since 5.18."""

_SOL_NETLINK, _GET_STRICT_CHK, _SO_ATTACH_FILTER = 270, 12, 26

HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence, port
_IFADDR = struct.Struct("=BBBBI")  # family, prefix length, flags, scope, index
IFINFO = struct.Struct("=BxHiII")  # family, type, index, flags, change
_CACHEINFO = struct.Struct("=IIII")  # preferred, valid (seconds), created, updated (1/100 s since boot)
INFINITE_LIFETIME = 0xFFFFFFFF
RECEIVE_BYTES = 256 * 1024
TIMEOUT_SECONDS = 2.0
"""The time limit for a reply. The kernel replies immediately, so a longer wait indicates a serious fault."""
MAX_BATCH_REQUESTS = 64
"""The maximum number of changes per send, chosen so that the replies to all of them fit into the socket buffer."""
MAX_DUMP_ATTEMPTS = 20
"""The number of attempts to get a dump that no concurrent change interrupts."""


@value_class
class Link:
    """A network interface."""

    name: str
    index: int
    mac: bytes
    up: bool
    """Whether the interface is administratively up."""
    carrier: bool
    """Whether the cable is connected, or the equivalent for a virtual interface."""
    enslaved: bool = False
    """Whether the interface is a port of a bridge or bond, whose master also sees its frames."""
    hardware: int = ETHERNET
    broadcast: bytes = b"\xff" * 6
    port_of: str = ""
    """The bridge or bond that this interface is a port of. Addresses belong on that master."""
    is_bridge_port: bool = False
    alternative_names: tuple[str, ...] = ()
    """Set by ``ip link property add ... altname``."""


@value_class
class InterfaceAddress:
    """An address on an interface, in canonical form."""

    index: int
    address: str
    prefix: int
    flags: int = 0
    added_by_hasys: bool = False
    created: float = 0.0
    """The time at which the address was added, in seconds since boot."""

    @property
    def family(self) -> int:
        return socket.AF_INET6 if ":" in self.address else socket.AF_INET

    @property
    def network(self) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
        return ipaddress.ip_interface(f"{self.address}/{self.prefix}").network

    @property
    def link_local(self) -> bool:
        return ipaddress.ip_address(self.address).is_link_local


class Request(NamedTuple):
    """One change request. The error numbers in ``ignored_errors`` mean that the change is already in effect."""

    kind: int
    flags: int
    body: bytes
    ignored_errors: tuple[int, ...] = ()


class Netlink:
    """A client for one netlink family, for one call at a time. Methods raise ``OSError``."""

    def __init__(self, family: int = NETLINK_ROUTE, sock: socket.socket | None = None) -> None:
        """Open a netlink socket. Tests can pass a connected socket as ``sock`` instead."""
        if sock is None:
            sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, family)
            sock.bind((0, 0))
            with suppress(OSError):  # before Linux 4.20, dumps are unfiltered and merely longer
                sock.setsockopt(_SOL_NETLINK, _GET_STRICT_CHK, 1)
        sock.settimeout(TIMEOUT_SECONDS)
        self._socket = sock
        self._sequence = 0

    def close(self) -> None:
        self._socket.close()

    def dump(self, kind: int, body: bytes) -> list[bytes]:
        """Return a consistent dump, retrying if the kernel reports that the list changed while it was read."""
        for _ in range(MAX_DUMP_ATTEMPTS):
            bodies, consistent = self._dump_once(kind, body)
            if consistent:
                return bodies
        raise OSError(errno.EAGAIN, "the netlink dump was interrupted by concurrent changes on every attempt")

    def change(self, requests: Sequence[Request]) -> list[int]:
        """Apply the changes in order, each regardless of the others. Return the error number of each, or 0."""
        errors: list[int] = []
        for start in range(0, len(requests), MAX_BATCH_REQUESTS):
            errors += self._send_change_requests(requests[start : start + MAX_BATCH_REQUESTS])
        return errors

    def _dump_once(self, kind: int, body: bytes) -> tuple[list[bytes], bool]:
        self._send([Request(kind, NLM_F_DUMP, body)])
        bodies, consistent = [], True
        for reply_type, flags, _, content in self._replies(self._sequence):
            consistent &= not flags & NLM_F_DUMP_INTR
            if reply_type == NLMSG_DONE:
                break
            if reply_type == NLMSG_ERROR:
                code = _error_number(content)
                raise OSError(code, os.strerror(code))
            bodies.append(content)
        return bodies, consistent

    def _send_change_requests(self, requests: Sequence[Request]) -> list[int]:
        first = self._sequence + 1
        self._send([*requests[:-1], requests[-1]._replace(flags=requests[-1].flags | NLM_F_ACK)])
        errors = [0] * len(requests)
        for _, _, sequence, content in self._replies(first):  # only the last is always answered
            code = _error_number(content)
            errors[sequence - first] = 0 if code in requests[sequence - first].ignored_errors else code
            if sequence == self._sequence:
                break
        return errors

    def _send(self, requests: Sequence[Request]) -> None:
        parts = []
        for kind, flags, body, _ in requests:
            self._sequence += 1
            size = HEADER.size + len(body)
            parts.append(HEADER.pack(size, kind, NLM_F_REQUEST | flags, self._sequence, 0) + body + bytes(-size & 3))
        self._socket.send(b"".join(parts))

    def _replies(self, first: int) -> Iterator[tuple[int, int, int, bytes]]:
        """Yield the replies from sequence number ``first`` on, skipping those to abandoned requests."""
        while True:
            yield from (m for m in messages(self._socket.recv(RECEIVE_BYTES)) if m[2] >= first)


class RouteNetlink(Netlink):
    """An rtnetlink client for links and addresses."""

    def links(self) -> list[Link]:
        links, masters = [], dict[int, int]()
        for body in self.dump(RTM_GETLINK, IFINFO.pack(socket.AF_UNSPEC, 0, 0, 0, 0)):
            _, hardware, index, flags, _ = IFINFO.unpack_from(body)
            attrs = dict(attributes(body[IFINFO.size :]))
            name = attrs.get(IFLA_IFNAME, b"").rstrip(b"\0").decode(errors="replace")
            mac, broadcast = attrs.get(IFLA_ADDRESS, b""), attrs.get(IFLA_BROADCAST, b"")
            up, carrier = bool(flags & IFF_UP), bool(flags & IFF_LOWER_UP)
            kind = dict(attributes(attrs.get(IFLA_LINKINFO, b""))).get(IFLA_INFO_SLAVE_KIND, b"").rstrip(b"\0")
            if kind in (b"bridge", b"bond", b"team"):
                masters[index] = int.from_bytes(attrs.get(IFLA_MASTER, b""), sys.byteorder)
            enslaved, bridged = IFLA_MASTER in attrs, kind == b"bridge"
            alternative_names = tuple(
                value.rstrip(b"\0").decode(errors="replace")
                for key, value in attributes(attrs.get(IFLA_PROP_LIST, b""))
                if key == IFLA_ALT_IFNAME
            )
            links.append(
                Link(name, index, mac, up, carrier, enslaved, hardware, broadcast, "", bridged, alternative_names)
            )
        names = {link.index: link.name for link in links}
        return [replace(link, port_of=names.get(masters.get(link.index, 0), "")) for link in links]

    def addresses(self) -> list[InterfaceAddress]:
        addresses = []
        for body in self.dump(RTM_GETADDR, _IFADDR.pack(socket.AF_UNSPEC, 0, 0, 0, 0)):
            family, prefix, header_flags, _, index = _IFADDR.unpack_from(body)
            attrs = dict(attributes(body[_IFADDR.size :]))
            raw = attrs.get(IFA_LOCAL) or attrs.get(IFA_ADDRESS)
            if family not in (socket.AF_INET, socket.AF_INET6) or not raw:
                continue
            flags = int.from_bytes(attrs[IFA_FLAGS], sys.byteorder) if IFA_FLAGS in attrs else header_flags
            created = _CACHEINFO.unpack(attrs[IFA_CACHEINFO])[2] / 100 if IFA_CACHEINFO in attrs else 0.0
            added_by_hasys = attrs.get(IFA_PROTO) == bytes([IFAPROT_HASYS])
            addresses.append(
                InterfaceAddress(index, socket.inet_ntop(family, raw), prefix, flags, added_by_hasys, created)
            )
        return addresses

    def delete_addresses(self, addresses: Iterable[InterfaceAddress]) -> None:
        """Delete exactly these addresses from their interfaces. An address that is already gone is not an error."""
        to_delete = list(addresses)
        promote = promote_secondaries_requests(a.index for a in to_delete if ":" not in a.address)
        codes = self.change([*promote, *(delete_address_request(a.index, a.address, a.prefix) for a in to_delete)])
        for code in codes[len(codes) - len(to_delete) :]:
            if code:
                raise OSError(code, os.strerror(code))


def add_address_request(index: int, address: str, prefix: int, *, deprecated: bool = False, metric: int = 0) -> Request:
    """Return a request that adds an address to an interface, or updates it if it exists.

    The kernel uses a ``deprecated`` IPv6 address as the source of this machine's own connections only if there is no
    other (RFC 6724, rule 3).
    """
    family, packed = _family_and_packed_address(address)
    attrs = attribute(IFA_LOCAL, packed) + attribute(IFA_ADDRESS, packed) + attribute(IFA_PROTO, bytes([IFAPROT_HASYS]))
    if family == socket.AF_INET6:
        attrs += attribute(
            IFA_CACHEINFO, _CACHEINFO.pack(0 if deprecated else INFINITE_LIFETIME, INFINITE_LIFETIME, 0, 0)
        )
    if metric:
        attrs += attribute(IFA_RT_PRIORITY, struct.pack("=I", metric))
    flags = IFA_F_NODAD if family == socket.AF_INET6 else 0
    return Request(RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, _IFADDR.pack(family, prefix, flags, 0, index) + attrs)


def link_up_request(index: int) -> Request:
    """Return a request that sets an interface up."""
    return Request(RTM_SETLINK, 0, IFINFO.pack(socket.AF_UNSPEC, 0, index, IFF_UP, IFF_UP))


def delete_address_request(index: int, address: str, prefix: int) -> Request:
    """Return a request that deletes an address. For IPv4, send :func:`promote_secondaries_requests` first."""
    family, packed = _family_and_packed_address(address)
    body = _IFADDR.pack(family, prefix, 0, 0, index) + attribute(IFA_LOCAL, packed)
    return Request(RTM_DELADDR, 0, body, (errno.EADDRNOTAVAIL, errno.ENODEV))


def promote_secondaries_requests(interfaces: Iterable[int]) -> list[Request]:
    """Return the requests that enable ``promote_secondaries`` (see ip-sysctl) on these interfaces.

    Without it, deleting the first IPv4 address of a subnet deletes all other addresses of that subnet, whoever added
    them. Netlink is used because /proc/sys may be read-only.
    """
    setting = attribute(IPV4_DEVCONF_PROMOTE_SECONDARIES, struct.pack("=I", 1))
    spec = attribute(IFLA_AF_SPEC, attribute(socket.AF_INET, attribute(IFLA_INET_CONF, setting)))
    headers = [IFINFO.pack(socket.AF_UNSPEC, 0, index, 0, 0) for index in sorted({*interfaces})]
    return [Request(RTM_SETLINK, 0, header + spec) for header in headers]


def _family_and_packed_address(address: str) -> tuple[int, bytes]:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return family, socket.inet_pton(family, address)


def _error_number(content: bytes) -> int:
    return -int(struct.unpack_from("=i", content)[0])


def messages(data: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    """Yield the type, flags, sequence number and body of each message in a datagram."""
    offset = 0
    while offset + HEADER.size <= len(data):
        size, kind, flags, sequence, _ = HEADER.unpack_from(data, offset)
        if size < HEADER.size or offset + size > len(data):
            return
        yield kind, flags, sequence, data[offset + HEADER.size : offset + size]
        offset += (size + 3) & ~3


def read_events(events: socket.socket) -> Iterator[bytes]:
    """Yield the datagrams that arrived since the last call. An empty one means that events were lost.

    May raise ``OSError``.
    """
    while True:
        try:
            data = events.recv(RECEIVE_BYTES)
        except BlockingIOError:
            return
        except OSError as e:
            if e.errno != errno.ENOBUFS:
                raise
            data = b""
        yield data


def attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the type and value of each attribute."""
    offset = 0
    while offset + 4 <= len(data):
        size, kind = struct.unpack_from("=HH", data, offset)
        if size < 4:
            return
        yield kind & 0x3FFF, data[offset + 4 : offset + size]
        offset += (size + 3) & ~3


def attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(value), kind) + value + bytes(-len(value) & 3)


def attach_filter(events: socket.socket, program: Sequence[tuple[int, int, int, int]]) -> None:
    """Attach a classic BPF program (linux/filter.h), so that the kernel drops the messages that it rejects.

    Each instruction consists of an opcode, two jump offsets and a constant.
    """
    code = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *step) for step in program))
    events.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("@HP", len(program), ctypes.addressof(code)))
