"""Reset the TCP connections of an address that is about to leave this machine, so that the peers notice.

A peer that is idle or waiting for a reply would otherwise never learn that the address has moved. The new machine does
not know the connection, but sends a reset only when the peer transmits. Connections that these resets miss get a
tickle from the new machine (:mod:`hasys.resources.virtual_ip.tickle`). The message layouts come from sock_diag(7) and
linux/inet_diag.h.
"""

import errno
import os
import socket
import struct
import time
from collections.abc import Iterable

from hasys.linux.netlink import MAX_BATCH_REQUESTS, Netlink, Request, attribute

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY, SOCK_DESTROY = 20, 21
INET_DIAG_REQ_BYTECODE, INET_DIAG_BC_JMP, INET_DIAG_BC_S_COND, INET_DIAG_BC_D_COND = 1, 1, 7, 8
OPEN_STATES = 1 << 1 | 1 << 3 | 1 << 4 | 1 << 8
"""The states in which the peer has not acknowledged our FIN: ESTABLISHED, SYN_RECV, FIN_WAIT1 and CLOSE_WAIT."""
TIMEOUT_SECONDS = 1.0
"""The longest time for which resets delay the removal of an address. It suffices for about 30,000 connections."""
_DIAG_REQUEST = struct.Struct("=BBxxI48s")  # family, protocol, states, socket ID
_SOCKET_ID = slice(4, 52)
_SOCKET_ID_FIELDS = struct.Struct("!HH16s16sI8s")  # ports, addresses, interface, cookie
_NO_COOKIE = b"\xff" * 8
_BYTECODE_OP = struct.Struct("=BBH")  # opcode, jump if true, jump if false
_HOST_CONDITION = struct.Struct("=BBxxi")  # family, prefix length, port


def list_sockets(
    kernel: Netlink, addresses: Iterable[str], *, remote: bool = False
) -> dict[socket.AddressFamily, list[bytes]]:
    """Return the ``inet_diag_sockid`` of every open connection of these local addresses, by the socket's family.

    With ``remote``, the addresses are those of the peers. The IPv4 connections of a dual-stack socket are listed under
    AF_INET6. Raise ``OSError`` on failure.
    """
    condition = INET_DIAG_BC_D_COND if remote else INET_DIAG_BC_S_COND
    bytecode, socket_ids = attribute(INET_DIAG_REQ_BYTECODE, build_address_filter(addresses, condition)), {}
    for family in (socket.AF_INET, socket.AF_INET6):
        request = _DIAG_REQUEST.pack(family, socket.IPPROTO_TCP, OPEN_STATES, bytes(48)) + bytecode
        socket_ids[family] = [reply[_SOCKET_ID] for reply in kernel.dump(SOCK_DIAG_BY_FAMILY, request)]
    return socket_ids


def destroy_request(family: int, socket_id: bytes) -> Request:
    """Return the request that resets one socket. It is no error if the socket is gone."""
    payload = _DIAG_REQUEST.pack(family, socket.IPPROTO_TCP, OPEN_STATES, socket_id)
    return Request(SOCK_DESTROY, 0, payload, (errno.ENOENT,))


def reset_connections(addresses: Iterable[str]) -> int:
    """Reset every connection of these local addresses, and return how many were found.

    Raise ``OSError`` on failure, including when the kernel lacks CONFIG_INET_DIAG_DESTROY.
    """
    deadline = time.monotonic() + TIMEOUT_SECONDS
    kernel, sockets = Netlink(NETLINK_SOCK_DIAG), []
    try:
        for family, socket_ids in list_sockets(kernel, addresses).items():
            sockets += [destroy_request(family, socket_id) for socket_id in socket_ids]
        for start in range(0, len(sockets), MAX_BATCH_REQUESTS):
            if errno.EOPNOTSUPP in kernel.change(sockets[start : start + MAX_BATCH_REQUESTS]):
                raise OSError(errno.EOPNOTSUPP, "this kernel cannot destroy sockets (CONFIG_INET_DIAG_DESTROY)")
            if time.monotonic() > deadline:
                break
    finally:
        kernel.close()
    return len(sockets)


def reset_connection(local: tuple[str, int], remote: tuple[str, int]) -> None:
    """Reset the connection between these addresses and ports, if it exists. Raise ``OSError`` on failure."""
    family = socket.AF_INET6 if ":" in local[0] else socket.AF_INET
    addresses = (socket.inet_pton(family, address) for address, _ in (local, remote))
    socket_id = _SOCKET_ID_FIELDS.pack(local[1], remote[1], *addresses, 0, _NO_COOKIE)
    kernel = Netlink(NETLINK_SOCK_DIAG)
    try:
        if error := kernel.change([destroy_request(family, socket_id)])[0]:
            raise OSError(error, os.strerror(error))
    finally:
        kernel.close()


def build_address_filter(addresses: Iterable[str], condition: int = INET_DIAG_BC_S_COND) -> bytes:
    """Return inet_diag bytecode that matches sockets for which ``condition`` holds with any of these addresses.

    The bytecode is a sequence of tests. Each is followed by a jump to the end, which a failing test skips.
    """
    tests = []
    for address in addresses:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        packed = socket.inet_pton(family, address)
        size = _BYTECODE_OP.size + _HOST_CONDITION.size + len(packed)
        test = _BYTECODE_OP.pack(condition, size, size + _BYTECODE_OP.size)
        tests.append(test + _HOST_CONDITION.pack(family, 8 * len(packed), -1) + packed)
    code = tests.pop()
    for test in reversed(tests):
        code = test + _BYTECODE_OP.pack(INET_DIAG_BC_JMP, _BYTECODE_OP.size, _BYTECODE_OP.size + len(code)) + code
    return code
