"""Allocate ports and addresses for servers that a test is about to start, or on which a test needs no listener."""

import itertools
import socket
from functools import cache

FIRST_PORT, BLOCK_COUNT, BLOCK_SIZE = 22000, 50, 200
"""The range is below the kernel's ephemeral ports (``ip_local_port_range``), so no outgoing connection can take one."""
FIRST_SUBNET_BLOCK = 96

_subnets = itertools.cycle(range(1, 251))


def free_port() -> int:
    """Return a port that is free for TCP and UDP on every address. No other test process is given the same port."""
    for _ in range(BLOCK_SIZE):
        port = next(_port_block())
        if all(_is_free(port, kind) for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM)):
            return port
    raise OSError("every port for tests is in use")


def free_ports(count: int) -> list[int]:
    """Return ``count`` distinct free ports."""
    return [free_port() for _ in range(count)]


def free_subnet() -> str:
    """Return a three-octet prefix in 127/8, for servers with fixed ports. No other test process is given the same."""
    return f"127.{FIRST_SUBNET_BLOCK + _reserve_block()}.{next(_subnets)}"


@cache
def _port_block() -> itertools.cycle[int]:
    first = FIRST_PORT + _reserve_block() * BLOCK_SIZE
    return itertools.cycle(range(first, first + BLOCK_SIZE))


@cache
def _reserve_block() -> int:
    """Reserve a block of ports and subnets for this process, and return its number.

    The reservation is an abstract socket name in the network namespace, which is released when the process exits.
    """
    for block in range(BLOCK_COUNT):
        reservation = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            reservation.bind(f"\0hasys-tests-ports-{block}")
        except OSError:
            reservation.close()
            continue
        reservation.detach()
        return block
    raise OSError(f"{BLOCK_COUNT} processes of tests hold all ports")


def _is_free(port: int, kind: socket.SocketKind) -> bool:
    with socket.socket(socket.AF_INET, kind) as probe:
        if kind == socket.SOCK_STREAM:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # Ignore connections in TIME_WAIT.
        try:
            probe.bind(("0.0.0.0", port))
        except OSError:
            return False
    return True
