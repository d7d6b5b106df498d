"""Read and create TCP entries in the kernel's connection tracking table.

The message layouts are in linux/netfilter/nfnetlink_conntrack.h and linux/netfilter/nf_conntrack_tcp.h.
"""

import socket
import struct
from collections.abc import Iterable, Iterator
from contextlib import closing

from hasys.linux.netlink import NLM_F_CREATE, NLM_F_EXCL, Netlink, Request, attribute, attributes
from hasys.linux.procfs import read_value

NETLINK_NETFILTER = 12
_NEW, _GET = 0x100, 0x101
_NESTED = 0x8000
_TUPLE_ORIG, _TUPLE_REPLY, _STATUS, _PROTOINFO, _TIMEOUT, _STATUS_MASK = 1, 2, 3, 4, 7, 26
_TUPLE_IP, _TUPLE_PROTO = 1, 2
_IP_SOURCE_AND_DESTINATION: dict[int, tuple[int, int]] = {socket.AF_INET: (1, 2), socket.AF_INET6: (3, 4)}
_PROTO_NUMBER, _PROTO_SOURCE_PORT, _PROTO_DESTINATION_PORT = 1, 2, 3
_PROTOINFO_TCP = 1
_TCP_STATE, _TCP_FLAGS_ORIGINAL, _TCP_FLAGS_REPLY = 1, 4, 5
_STATUS_DST_NAT = 1 << 5
_STATE_LAST_ACK, _STATE_CLOSE = 6, 8
_FLAG_CLOSE_INIT, _FLAG_BE_LIBERAL = 0x04, 0x08
_HEADER = struct.Struct("=Bxxx")  # family

Flow = tuple[bytes, bytes, bytes, bytes]
"""The address and port of a client, followed by those to which it connected, all in network byte order."""


def is_in_use() -> bool:
    """Return whether this network namespace tracks connections, as it does for a stateful firewall or for NAT.

    Callers check this first, because a request would load the kernel modules on a machine that has no use for them.
    """
    return read_value("/proc/sys/net/netfilter/nf_conntrack_count") not in ("", "0")


def list_dnat_flows() -> Iterator[Flow]:
    """Yield the open TCP connections whose destination is translated, as the client sees them. Raise ``OSError``."""
    wanted = struct.pack("!I", _STATUS_DST_NAT)
    request = _HEADER.pack(socket.AF_UNSPEC) + attribute(_STATUS, wanted) + attribute(_STATUS_MASK, wanted)
    with closing(Netlink(NETLINK_NETFILTER)) as kernel:
        replies = kernel.dump(_GET, request)
    for reply in replies:
        entry = dict(attributes(reply[_HEADER.size :]))
        if not int.from_bytes(entry.get(_STATUS, b"")) & _STATUS_DST_NAT:  # Linux before 5.15 ignores the filter.
            continue
        state = _nested(_nested(entry, _PROTOINFO), _PROTOINFO_TCP).get(_TCP_STATE)
        if state is None or state[0] >= _STATE_LAST_ACK:
            continue
        original = _nested(entry, _TUPLE_ORIG)
        addresses, ports = _nested(original, _TUPLE_IP), _nested(original, _TUPLE_PROTO)
        source, destination = _IP_SOURCE_AND_DESTINATION[reply[0]]
        yield addresses[source], ports[_PROTO_SOURCE_PORT], addresses[destination], ports[_PROTO_DESTINATION_PORT]


def add_closed_flows(family: int, flows: Iterable[Flow], seconds: int) -> None:
    """Add entries for TCP connections that have just been closed. Raise ``OSError`` if the kernel cannot be reached.

    The late packets of such a connection count as ``established`` and are not translated, whatever their sequence
    numbers. A new SYN from the same port replaces the entry. An entry that exists already is left unchanged.
    """
    flags = bytes([_FLAG_CLOSE_INIT | _FLAG_BE_LIBERAL] * 2)  # The value and its mask.
    tcp = (
        attribute(_TCP_STATE, bytes([_STATE_CLOSE]))
        + attribute(_TCP_FLAGS_ORIGINAL, flags)
        + attribute(_TCP_FLAGS_REPLY, flags)
    )
    common = (
        _HEADER.pack(family)
        + attribute(_TIMEOUT, struct.pack("!I", seconds))
        + attribute(_PROTOINFO | _NESTED, attribute(_PROTOINFO_TCP | _NESTED, tcp))
    )
    original, reply = _TupleEncoder(family, _TUPLE_ORIG), _TupleEncoder(family, _TUPLE_REPLY)
    requests = [
        Request(
            _NEW,
            NLM_F_CREATE | NLM_F_EXCL,
            common
            + original.encode(client, client_port, server, server_port)
            + reply.encode(server, server_port, client, client_port),
        )
        for client, client_port, server, server_port in flows
    ]
    with closing(Netlink(NETLINK_NETFILTER)) as kernel:
        kernel.change(requests)


class _TupleEncoder:
    """An encoder of tuple attributes. It computes the attribute headers once, because a takeover waits for it."""

    def __init__(self, family: int, kind: int) -> None:
        size = 4 if family == socket.AF_INET else 16
        source, destination = (attribute(field, bytes(size)) for field in _IP_SOURCE_AND_DESTINATION[family])
        source_port = attribute(_PROTO_SOURCE_PORT, bytes(2))
        destination_port = attribute(_PROTO_DESTINATION_PORT, bytes(2))
        number = attribute(_PROTO_NUMBER, bytes([socket.IPPROTO_TCP]))
        addresses = attribute(_TUPLE_IP | _NESTED, source + destination)
        ports = attribute(_TUPLE_PROTO | _NESTED, number + source_port + destination_port)
        self._before_source = attribute(kind | _NESTED, addresses + ports)[:4] + addresses[:4] + source[:4]
        self._before_destination = destination[:4]
        self._before_source_port = ports[:4] + number + source_port[:4]
        self._before_destination_port = b"\0\0" + destination_port[:4]

    def encode(self, source: bytes, source_port: bytes, destination: bytes, destination_port: bytes) -> bytes:
        return b"".join((
            self._before_source, source, self._before_destination, destination,
            self._before_source_port, source_port, self._before_destination_port, destination_port, b"\0\0",
        ))  # fmt: skip


def _nested(parent: dict[int, bytes], kind: int) -> dict[int, bytes]:
    return dict(attributes(parent.get(kind, b"")))
