"""The Windows implementation of :mod:`hasys.portable.sockets`, which documents the functions."""

import math
import socket
import sys
from contextlib import suppress

import psutil

assert sys.platform == "win32"

CAN_BIND_ABSENT_ADDRESS = False
_TCP_MAXRT = 5


def allow_rebind(sock: socket.socket) -> None:
    """Do nothing, because this is the default. On Windows, ``SO_REUSEADDR`` would admit a second listener."""


def allow_absent_address(sock: socket.socket) -> None:
    """Do nothing, because Windows has no such option."""


def set_receive_buffer(sock: socket.socket, size: int) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, size)


def limit_segment_size(sock: socket.socket, size: int) -> None:
    """Do nothing, because ``TCP_MAXSEG`` is read-only on Windows."""


def limit_unacknowledged_data(sock: socket.socket, *, timeout_ms: int, unsent_bytes: int) -> None:
    with suppress(OSError):  # Without the option, a dead connection only takes longer to end.
        sock.setsockopt(socket.IPPROTO_TCP, _TCP_MAXRT, math.ceil(timeout_ms / 1000))


def is_retransmitting(sock: socket.socket) -> bool:
    return False


def interface_addresses() -> list[str]:
    entries = (entry for interface in psutil.net_if_addrs().values() for entry in interface)
    return [entry.address.partition("%")[0] for entry in entries if entry.family in (socket.AF_INET, socket.AF_INET6)]
