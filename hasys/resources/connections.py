"""Ends the TCP connections of an address that is about to leave this machine, so that the other side hears of it.

Who waits for an answer, or for nothing in particular, would never learn that the address has moved: the new machine
knows nothing of the connection, and says so only to who sends. Layouts: sock_diag(7), linux/inet_diag.h.
"""

from __future__ import annotations

import errno
import socket
import struct
import time
from collections.abc import Iterable

from hasys.netlink import MAX_BATCH_REQUESTS, Netlink, Request, attribute

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY, SOCK_DESTROY = 20, 21
INET_DIAG_REQ_BYTECODE, INET_DIAG_BC_JMP, INET_DIAG_BC_S_COND = 1, 1, 7
OPEN_STATES = 1 << 1 | 1 << 3 | 1 << 4 | 1 << 8
"""ESTABLISHED, SYN_RECV, FIN_WAIT1, CLOSE_WAIT: the other side has not confirmed our end."""
TIMEOUT_SECONDS = 1.0
"""Seconds. An address does not wait longer for its connections: some 30,000 are reset in that time."""
_DIAG_REQUEST = struct.Struct("=BBxxI48s")  # family, protocol, states, identity
_SOCKET_ID = slice(4, 52)
_BYTECODE_OP = struct.Struct("=BBH")  # operation, way on if true, if false
_HOST_CONDITION = struct.Struct("=BBxxi")  # family, prefix length, port


def reset_connections(addresses: Iterable[str]) -> int:
    """Reset every connection of these addresses; how many there were. Raises ``OSError``, also for a kernel that cannot
    (CONFIG_INET_DIAG_DESTROY)."""
    deadline, bytecode = time.monotonic() + TIMEOUT_SECONDS, attribute(INET_DIAG_REQ_BYTECODE, _build_filter(addresses))
    kernel, sockets = Netlink(NETLINK_SOCK_DIAG), []
    try:
        for family in (socket.AF_INET, socket.AF_INET6):  # a server that listens for both has both in the latter
            request = _DIAG_REQUEST.pack(family, socket.IPPROTO_TCP, OPEN_STATES, bytes(48)) + bytecode
            socket_ids = [reply[_SOCKET_ID] for reply in kernel.dump(SOCK_DIAG_BY_FAMILY, request)]
            sockets += [
                _DIAG_REQUEST.pack(family, socket.IPPROTO_TCP, OPEN_STATES, socket_id) for socket_id in socket_ids
            ]
        for start in range(0, len(sockets), MAX_BATCH_REQUESTS):
            requests = [
                Request(SOCK_DESTROY, 0, payload, (errno.ENOENT,))
                for payload in sockets[start : start + MAX_BATCH_REQUESTS]
            ]
            if errno.EOPNOTSUPP in kernel.change(requests):
                raise OSError(errno.EOPNOTSUPP, "this kernel ends no connections")
            if time.monotonic() > deadline:
                break
    finally:
        kernel.close()
    return len(sockets)


def _build_filter(addresses: Iterable[str]) -> bytes:
    """The kernel's filter for sockets with one of these local addresses: tests in a row, each followed by a jump to the
    end, which the test that fails leaves out."""
    tests = []
    for address in addresses:
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        packed = socket.inet_pton(family, address)
        size = _BYTECODE_OP.size + _HOST_CONDITION.size + len(packed)
        test = _BYTECODE_OP.pack(INET_DIAG_BC_S_COND, size, size + _BYTECODE_OP.size)
        tests.append(test + _HOST_CONDITION.pack(family, 8 * len(packed), -1) + packed)
    code = tests.pop()
    for test in reversed(tests):
        code = test + _BYTECODE_OP.pack(INET_DIAG_BC_JMP, _BYTECODE_OP.size, _BYTECODE_OP.size + len(code)) + code
    return code
