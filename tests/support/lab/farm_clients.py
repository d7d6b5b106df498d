"""Clients of a farm: many that reconnect continually, each from its own address, and some that stay connected.

Run it inside a machine as ``python3 farm_clients.py ADDRESS PORT SECONDS``. It prints one line for each connection
attempt and for each request on a persistent connection. A line has the monotonic start and end times, the kind of
client, and the node that answered (``-`` for none).
"""

import socket
import sys
import threading
import time
from dataclasses import dataclass
from typing import Self

FIRST_HOST, ADDRESS_COUNT = 100, 24
"""The client addresses are consecutive, and start at 10.77.1.<FIRST_HOST>."""
PERSISTENT_CLIENTS = 12
"""The number of clients that stay connected."""
INTERVAL_SECONDS = 0.1
"""The pause between two requests of one client."""
TIMEOUT_SECONDS = 8.0
"""The time after which a client gives up on a request."""

_OUTPUT_LOCK = threading.Lock()


@dataclass(frozen=True, slots=True)
class RequestResult:
    """The outcome of one request. ``node`` is empty if no node answered."""

    began: float
    ended: float
    persistent: bool
    node: str

    @classmethod
    def parse(cls, line: str) -> Self:
        began, ended, kind, node = line.split()
        return cls(float(began), float(ended), kind == "lasting", "" if node == "-" else node)


def _print_result(began: float, kind: str, node: str) -> None:
    with _OUTPUT_LOCK:
        print(f"{began:.4f} {time.monotonic():.4f} {kind} {node or '-'}", flush=True)


def _connect(number: int, address: tuple[str, int]) -> socket.socket:
    return socket.create_connection(
        address, TIMEOUT_SECONDS, source_address=(f"10.77.1.{FIRST_HOST + number % ADDRESS_COUNT}", 0)
    )


def _run_reconnecting_client(number: int, address: tuple[str, int], end: float) -> None:
    while time.monotonic() < end:
        began, node = time.monotonic(), ""
        try:
            with _connect(number, address) as connection:
                # A client that only reads would never notice that its node lost power right after the handshake.
                connection.sendall(b"who\n")
                node = connection.recv(64).decode().partition("\n")[0]
        except OSError:
            pass
        _print_result(began, "new", node)
        time.sleep(INTERVAL_SECONDS)


def _run_persistent_client(number: int, address: tuple[str, int], end: float) -> None:
    connection = None
    while time.monotonic() < end:
        began, node = time.monotonic(), ""
        try:
            if connection is None:
                connection = _connect(number, address)
                connection.recv(64)
                began = time.monotonic()
            connection.sendall(b"who\n")
            node = connection.recv(64).decode().strip()
        except OSError:
            pass
        if not node and connection is not None:
            connection.close()
            connection = None
        _print_result(began, "lasting", node)
        time.sleep(INTERVAL_SECONDS)


def main(address: str, port: str, seconds: str) -> None:
    end = time.monotonic() + float(seconds)
    tasks = [(_run_reconnecting_client, number) for number in range(ADDRESS_COUNT)] + [
        (_run_persistent_client, number) for number in range(PERSISTENT_CLIENTS)
    ]
    threads = [threading.Thread(target=task, args=(number, (address, int(port)), end)) for task, number in tasks]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
