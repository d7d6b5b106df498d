"""A client that writes numbers through the virtual IP, and asks every node whether it is a primary.

It runs on the lab's client machine as ``client.py PRODUCT LOG VIP NODE=ADDRESS...``, and needs no driver. Each line of
the log is ``ack NUMBER TIME``, or ``primary NODE PERIOD SENT RECEIVED``. A period is an uninterrupted series of
responses from a primary. The times are monotonic.
"""

import itertools
import os
import socket
import struct
import sys
import threading
import time

TIMEOUT_SECONDS = 1.0
WRITE_SECONDS, PROBE_SECONDS = 0.02, 0.02


class Redis:
    """A connection to Redis."""

    def __init__(self, address: str) -> None:
        self.socket = socket.create_connection((address, 6379), TIMEOUT_SECONDS)
        self._reader = self.socket.makefile("rb")

    def write(self, number: int) -> bool:
        self.socket.sendall(b"SADD numbers %d\r\n" % number)
        return self._reader.readline().startswith(b":")

    def is_primary(self) -> bool:
        self.socket.sendall(b"INFO replication\r\n")
        return b"role:master" in self._reader.read(int(self._reader.readline()[1:]) + 2)


class MariaDB:
    """A connection to MariaDB as the user ``app``, who has no password."""

    def __init__(self, address: str) -> None:
        self.socket = socket.create_connection((address, 3306), TIMEOUT_SECONDS)
        self._reader = self.socket.makefile("rb")
        self._receive()
        protocol_41, secure_connection = 0x200, 0x8000
        self._send(struct.pack("<IIB23x", protocol_41 | secure_connection, 1 << 20, 33) + b"app\0\0", 1)
        if self._receive()[0] != 0:
            raise ValueError("the login failed")

    def _send(self, payload: bytes, sequence: int = 0) -> None:
        self.socket.sendall(len(payload).to_bytes(3, "little") + bytes([sequence]) + payload)

    def _receive(self) -> bytes:
        if not (payload := self._reader.read(int.from_bytes(self._reader.read(4)[:3], "little"))):
            raise ValueError("the connection was closed")
        return payload

    def write(self, number: int) -> bool:
        self._send(b"\x03INSERT INTO app.numbers VALUES (%d)" % number)
        return self._receive()[0] == 0

    def is_primary(self) -> bool:
        self._send(b"\x03SELECT @@read_only + 0")
        if self._receive()[0] != 1:
            raise ValueError("the query failed")
        _column, _end_of_columns, row, _end_of_rows = (self._receive() for _ in range(4))
        return row == b"\x010"


def write_numbers(connect: type[Redis | MariaDB], log: int, address: str) -> None:
    numbers = itertools.count(1)
    while True:
        try:
            connection = connect(address)
            with connection.socket:
                while connection.write(number := next(numbers)):
                    os.write(log, f"ack {number} {time.monotonic()}\n".encode())
                    time.sleep(WRITE_SECONDS)
        except OSError, ValueError:
            pass
        time.sleep(WRITE_SECONDS)


def probe_role(connect: type[Redis | MariaDB], log: int, node: str, address: str) -> None:
    period = 0
    while True:
        period += 1
        try:
            connection = connect(address)
            with connection.socket:
                while True:
                    sent = time.monotonic()
                    if connection.is_primary():
                        os.write(log, f"primary {node} {period} {sent} {time.monotonic()}\n".encode())
                    else:
                        period += 1
                    time.sleep(PROBE_SECONDS)
        except OSError, ValueError:
            time.sleep(PROBE_SECONDS)


def main(product: str, path: str, address: str, *nodes: str) -> None:
    connect, log = Redis if product == "redis" else MariaDB, os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    for node in nodes:
        threading.Thread(target=probe_role, args=(connect, log, *node.split("=")), daemon=True).start()
    write_numbers(connect, log, address)


if __name__ == "__main__":
    main(*sys.argv[1:])
