"""List the open TCP connections of local addresses, and detect new ones without polling."""

import socket
import struct
from collections.abc import Collection
from contextlib import closing, suppress

from hasys.linux import conntrack
from hasys.linux.netlink import Netlink, RouteNetlink, attach_filter
from hasys.resources.virtual_ip import tcp_reset

Connection = bytes
"""A TCP connection of a known local address: the local port, the peer's port and the peer's address, in network byte
order. A node may store 100,000 of them, so the type is not a class."""
PORTS_BYTES = 4
"""The length of the two ports at the start of a :data:`Connection`."""
MAX_FILTERED_ADDRESSES = 256
"""The number of addresses that fit into a socket filter. With more, every SYN counts as a new connection."""

_IPV4_MAPPED_PREFIX = bytes(10) + b"\xff\xff"
_SOCKET_ID = struct.Struct("4s16s16s")  # ports, local address, peer address

_ETHERTYPES = {socket.AF_INET: 0x0800, socket.AF_INET6: 0x86DD}
_LOAD_BYTE, _LOAD_WORD, _LOAD_BYTE_AFTER_HEADER, _LOAD_HEADER_LENGTH = 0x30, 0x20, 0x50, 0xB1
_JUMP_IF_EQUAL, _JUMP_IF_ANY_BIT, _RETURN = 0x15, 0x45, 0x06
_ACCEPT, _REJECT = (_RETURN, 0, 0, 1), (_RETURN, 0, 0, 0)
_SYN = 0x02
_LOAD_DESTINATION_OF_SYN = {
    socket.AF_INET: (
        (_LOAD_BYTE, 0, 0, 9),
        (_JUMP_IF_EQUAL, 0, 3, socket.IPPROTO_TCP),
        (_LOAD_HEADER_LENGTH, 0, 0, 0),
        (_LOAD_BYTE_AFTER_HEADER, 0, 0, 13),
        (_JUMP_IF_ANY_BIT, 1, 0, _SYN),
        _REJECT,
        (_LOAD_WORD, 0, 0, 16),
    ),
    socket.AF_INET6: (
        (_LOAD_BYTE, 0, 0, 6),
        (_JUMP_IF_EQUAL, 0, 2, socket.IPPROTO_TCP),
        (_LOAD_BYTE, 0, 0, 40 + 13),
        (_JUMP_IF_ANY_BIT, 1, 0, _SYN),
        _REJECT,
        (_LOAD_WORD, 0, 0, 36),
    ),
}
"""BPF instructions that reject all packets except SYNs, and load the last 32 bits of the destination address."""


def family_of(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def pack_address(address: str) -> bytes:
    return socket.inet_pton(family_of(address), address)


def list_connections(addresses: Collection[str]) -> dict[str, set[Connection]]:
    """Return the open connections of each of these addresses. Raise ``OSError`` if the sockets cannot be listed.

    A connection that is translated to a container has no socket in this network namespace, so the connection tracking
    table is read as well. Connections from the address to itself are left out, because their clients move with it.
    """
    found: dict[bytes, set[Connection]] = {pack_address(address): set() for address in addresses}
    with closing(Netlink(tcp_reset.NETLINK_SOCK_DIAG)) as kernel:
        for family, socket_ids in tcp_reset.list_sockets(kernel, addresses).items():
            for socket_id in socket_ids:
                ports, local, peer = _parse_socket_id(family, socket_id)
                if local != peer and local in found:
                    found[local].add(ports + peer)
    if conntrack.is_in_use():
        with suppress(OSError):  # The kernel lacks CONFIG_NF_CT_NETLINK. The sockets are still worth returning.
            for peer, peer_port, local, local_port in conntrack.list_dnat_flows():
                if local != peer and local in found:
                    found[local].add(local_port + peer_port + peer)
    return {address: found[pack_address(address)] for address in addresses}


def abort_local_clients(address: str, connections: Collection[Connection]) -> None:
    """Abort those of the connections to an IPv6 address whose client runs on this machine. Raise ``OSError``.

    A tickle cannot reset them: when an IPv6 address becomes local, existing sockets keep their route to its previous
    holder. A client is aborted only if it was connected before a scan that finds no server socket for it.
    """
    with closing(Netlink(tcp_reset.NETLINK_SOCK_DIAG)) as kernel:
        clients = {}
        for socket_id in tcp_reset.list_sockets(kernel, [address], remote=True)[socket.AF_INET6]:
            ports, client, _ = _SOCKET_ID.unpack_from(socket_id)
            clients[ports[2:] + ports[:2] + client] = socket_id
        if listed := clients.keys() & connections:
            dead = listed - list_connections([address])[address]
            kernel.change([tcp_reset.destroy_request(socket.AF_INET6, clients[connection]) for connection in dead])


def abort_leftovers(addresses: Collection[str]) -> None:
    """Abort the sockets of those of the addresses that are not on this machine. Raise ``OSError`` on failure.

    A server outside the group keeps its sockets through a fence. When the address returns, such a socket would swallow
    the packets of a client that has reconnected from the same port, as NFS clients do.
    """
    with closing(Netlink(tcp_reset.NETLINK_SOCK_DIAG)) as kernel:
        sockets = tcp_reset.list_sockets(kernel, addresses)
        if not any(sockets.values()):
            return
        with closing(RouteNetlink()) as rtnetlink:  # Read after the sockets, so that none of a takeover is included.
            present = {pack_address(entry.address) for entry in rtnetlink.addresses()}
        kernel.change([
            tcp_reset.destroy_request(family, socket_id)
            for family, socket_ids in sockets.items()
            for socket_id in socket_ids
            if _parse_socket_id(family, socket_id)[1] not in present
        ])  # fmt: skip


def _parse_socket_id(family: int, socket_id: bytes) -> tuple[bytes, bytes, bytes]:
    """Return the ports, the local address and the peer's address. IPv4-mapped addresses become IPv4 addresses."""
    ports, local, peer = _SOCKET_ID.unpack_from(socket_id)
    if family == socket.AF_INET:
        return ports, local[:4], peer[:4]
    if local.startswith(_IPV4_MAPPED_PREFIX):
        return ports, local[12:], peer[12:]
    return ports, local, peer


class SynListener:
    """A packet socket that becomes readable when a SYN for one of some addresses arrives on any interface.

    The socket sees a packet before the firewall and NAT do. Its buffer holds only a few packets, so the kernel discards
    the SYNs of a busy server without waking the process.
    """

    def __init__(self, family: socket.AddressFamily) -> None:
        """Open the socket. Raise ``OSError`` on failure."""
        self._family = family
        self._socket = socket.socket(
            socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, socket.htons(_ETHERTYPES[family])
        )
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 0)

    def fileno(self) -> int:
        return self._socket.fileno()

    def watch(self, addresses: Collection[str]) -> None:
        """Watch those of the addresses that have this socket's family. Raise ``OSError`` on failure."""
        words = {int.from_bytes(pack_address(a)[-4:]) for a in addresses if family_of(a) == self._family}
        if len(words) > MAX_FILTERED_ADDRESSES:
            tests = [_ACCEPT]
        else:
            tests = [step for word in words for step in ((_JUMP_IF_EQUAL, 0, 1, word), _ACCEPT)] + [_REJECT]
        attach_filter(self._socket, [*_LOAD_DESTINATION_OF_SYN[self._family], *tests])

    def clear(self) -> None:
        """Discard the packets that have arrived."""
        with suppress(OSError):
            for _ in range(16):  # More than the buffer holds. The bound is for SYNs that keep arriving.
                self._socket.recv(1)

    def close(self) -> None:
        self._socket.close()
