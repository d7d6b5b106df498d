"""The socket options that differ between Linux and Windows. Errors are :class:`OSError`."""

import errno
import os
import socket
import struct
import sys
from contextlib import closing

__all__ = [
    "CAN_BIND_ABSENT_ADDRESS",
    "allow_absent_address",
    "allow_rebind",
    "bind_abstract",
    "interface_addresses",
    "is_from_this_process",
    "is_port_in_use",
    "is_retransmitting",
    "limit_segment_size",
    "limit_unacknowledged_data",
    "set_receive_buffer",
]

if sys.platform == "win32":
    from hasys.portable.windows.sockets import (
        CAN_BIND_ABSENT_ADDRESS,
        allow_absent_address,
        allow_rebind,
        interface_addresses,
        is_retransmitting,
        limit_segment_size,
        limit_unacknowledged_data,
        set_receive_buffer,
    )

    def bind_abstract(name: str) -> socket.socket:
        raise OSError(errno.EAFNOSUPPORT, os.strerror(errno.EAFNOSUPPORT))

    def is_from_this_process(sock: socket.socket) -> bool:
        return False
else:
    from hasys.linux.netlink import RouteNetlink

    CAN_BIND_ABSENT_ADDRESS = True
    _IP_FREEBIND = 15
    _SO_RCVBUFFORCE = 33
    _NOTSENT_LOWAT = 25
    _PEER_CREDENTIALS = struct.Struct("3i")
    _RETRANSMITS_OFFSET = 2
    """The offset of ``tcpi_retransmits`` in ``struct tcp_info``."""

    def allow_rebind(sock: socket.socket) -> None:
        """Let a listener bind a port that still has connections of an earlier process, but no other listener."""
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)

    def allow_absent_address(sock: socket.socket) -> None:
        """Let a socket of either family bind an address before its interface is up, if the system can."""
        sock.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)

    def set_receive_buffer(sock: socket.socket, size: int) -> None:
        """Set the size of the receive buffer, or as much of it as the system allows this user."""
        try:
            sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, size)
        except PermissionError:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, size)

    def limit_segment_size(sock: socket.socket, size: int) -> None:
        """Limit the TCP segments of both directions, if the system can. Call this before connecting."""
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, size)

    def limit_unacknowledged_data(sock: socket.socket, *, timeout_ms: int, unsent_bytes: int) -> None:
        """End the connection if data stays unacknowledged for this long, and keep little unsent data in the kernel."""
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)
        sock.setsockopt(socket.IPPROTO_TCP, _NOTSENT_LOWAT, unsent_bytes)

    def is_retransmitting(sock: socket.socket) -> bool:
        """Return whether the kernel is known to be retransmitting data that was not acknowledged in time."""
        return bool(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _RETRANSMITS_OFFSET + 1)[_RETRANSMITS_OFFSET])

    def bind_abstract(name: str) -> socket.socket:
        """Return a non-blocking Unix socket with this name in the abstract namespace, which Windows lacks."""
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            sock.bind(f"\0{name}")
        except OSError:
            sock.close()
            raise
        return sock

    def is_from_this_process(sock: socket.socket) -> bool:
        """Return whether this process has opened the other end of a Unix socket."""
        credentials = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS.size)
        return bool(_PEER_CREDENTIALS.unpack(credentials)[0] == os.getpid())

    def interface_addresses() -> list[str]:
        """Return the IP addresses of this machine's interfaces. A container may forbid this."""
        with closing(RouteNetlink()) as route:
            return [entry.address for entry in route.addresses()]


def is_port_in_use(address: str, port: int) -> bool:
    """Return whether another program is listening on the address and port."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            allow_rebind(probe)
            probe.bind((address, port))
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False
