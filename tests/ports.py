"""Ports for what a test starts a moment later, or wants nobody to listen on."""

from __future__ import annotations

import itertools
import socket
from functools import cache

FIRST_PORT, BLOCK_COUNT, BLOCK_SIZE = 22000, 50, 200
"""Below those that the kernel gives to connections (``ip_local_port_range``): none of them can take one meanwhile."""


def free_port() -> int:
    """One that nobody uses now, at any address, for TCP or UDP; no other process of tests is told the same."""
    for _ in range(BLOCK_SIZE):
        port = next(_port_block())
        if all(_is_free(port, kind) for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM)):
            return port
    raise OSError("every port for tests is in use")


def free_ports(count: int) -> list[int]:
    """Different ones."""
    return [free_port() for _ in range(count)]


@cache
def _port_block() -> itertools.cycle[int]:
    """A block of this process alone. The name that it holds in the network's namespace is gone with the process."""
    for block in range(BLOCK_COUNT):
        reservation = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            reservation.bind(f"\0hasys-tests-ports-{block}")
        except OSError:
            reservation.close()
            continue
        reservation.detach()
        return itertools.cycle(range(FIRST_PORT + block * BLOCK_SIZE, FIRST_PORT + (block + 1) * BLOCK_SIZE))
    raise OSError(f"{BLOCK_COUNT} processes of tests hold all ports")


def _is_free(port: int, kind: socket.SocketKind) -> bool:
    with socket.socket(socket.AF_INET, kind) as probe:
        if kind == socket.SOCK_STREAM:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # connections that have ended do not matter
        try:
            probe.bind(("0.0.0.0", port))
        except OSError:
            return False
    return True
