"""Clients of a farm: many addresses, each of which connects again and again, and some that stay connected.

Run inside a machine: ``python3 crowd.py ADDRESS PORT SECONDS``. Each line that it prints is one connection attempt or
one question on a lasting connection: when it began and ended (monotonic clock), what it was, and who answered ("-":
nobody).
"""

from __future__ import annotations

import socket
import sys
import threading
import time
from dataclasses import dataclass

FIRST, COUNT = 100, 24
"""The client's addresses are 10.77.1.FIRST and those that follow."""
LASTING = 12
"""Clients that stay connected."""
PERIOD = 0.1
"""Seconds between two questions of one client."""
PATIENCE = 8.0
"""Seconds after which a client gives up."""

_SAYING = threading.Lock()


@dataclass(frozen=True, slots=True)
class Answer:
    """What one client saw."""

    began: float
    ended: float
    lasting: bool
    node: str

    @classmethod
    def read(cls, line: str) -> Answer:
        began, ended, lasting, node = line.split()
        return cls(float(began), float(ended), lasting == "lasting", "" if node == "-" else node)


def _say(began: float, kind: str, node: str) -> None:
    with _SAYING:
        print(f"{began:.4f} {time.monotonic():.4f} {kind} {node or '-'}", flush=True)


def _connect(number: int, address: tuple[str, int]) -> socket.socket:
    return socket.create_connection(address, PATIENCE, source_address=(f"10.77.1.{FIRST + number % COUNT}", 0))


def _comes_and_goes(number: int, address: tuple[str, int], end: float) -> None:
    while time.monotonic() < end:
        began, node = time.monotonic(), ""
        try:
            with _connect(number, address) as connection:
                # A client that only listens would never learn that its node has lost power right after the handshake.
                connection.sendall(b"who\n")
                node = connection.recv(64).decode().partition("\n")[0]
        except OSError:
            pass
        _say(began, "new", node)
        time.sleep(PERIOD)


def _stays(number: int, address: tuple[str, int], end: float) -> None:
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
        _say(began, "lasting", node)
        time.sleep(PERIOD)


def main(address: str, port: str, seconds: str) -> None:
    end = time.monotonic() + float(seconds)
    tasks = [(_comes_and_goes, number) for number in range(COUNT)] + [(_stays, number) for number in range(LASTING)]
    threads = [threading.Thread(target=task, args=(number, (address, int(port)), end)) for task, number in tasks]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    main(*sys.argv[1:])
