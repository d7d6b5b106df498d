"""A server that appends each request to a journal before it answers, and a client that records the answers.

Usage: ``python -m tests.support.lab.journal RECORD ADDRESS``, which runs the client.
"""

import mmap
import re
import select
import socket
import sys
import time
from contextlib import suppress

from hasys.lab.records import Pacer, Recorder, be_punctual

PORT = 7000
PERIOD_SECONDS = 0.01
RECORD_BYTES = 61
"""The size of a record, which is padded on the left. It is a prime, so that records cross pages at every position."""
SERVER_SCRIPT = f"""
import os, socket, sys
journal = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o640)
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[2], {PORT}))
while True:
    line, client = server.recvfrom(32)
    if os.write(journal, line.rjust({RECORD_BYTES})) != {RECORD_BYTES}:
        sys.exit("short write")
    if int(line) % 10 == 0:
        os.fsync(journal)
    server.sendto(line, client)
"""
"""The server. Its arguments are the path of the journal and the address to listen on."""


def parse(content: bytes) -> tuple[set[int], list[int]]:
    """Return the numbers in a journal, and the offsets at which torn records end.

    The kernel divides a write at a page boundary, and a server that dies there leaves the start of a record that it
    never acknowledged. The next record follows on the same line. Raises ``ValueError`` for any other damage.
    """
    numbers, tears, end = set(), [], 0
    for line in content.split(b"\n")[:-1]:
        end += len(line) + 1
        start = end - RECORD_BYTES
        if len(line) + 1 != RECORD_BYTES:
            if not RECORD_BYTES <= len(line) < 2 * RECORD_BYTES - 1 or start % mmap.PAGESIZE or b"\0" in line:
                raise ValueError(f"the journal is damaged before offset {end}: {line!r}")
            tears.append(start)
        numbers.add(int(content[start:end]))
    return numbers, tears


def describe_gap(content: bytes, number: int) -> str:
    """Return the offset and the bytes around the place at which the record of a request should be."""
    earlier = (match for match in re.finditer(rb"(\d+)\n", content) if int(match[1]) < number)
    end = max(earlier, key=lambda match: int(match[1]), default=None)
    start = max(0, (end.end() if end else 0) - 2 * RECORD_BYTES)
    return f"from offset {start}: {content[start : start + 5 * RECORD_BYTES]!r}"


def run_client(recorder: Recorder, address: str) -> None:
    """Send the number of a new request in every period, until killed."""
    be_punctual(20)
    pacer = Pacer(PERIOD_SECONDS)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as connection:
        connection.setblocking(False)
        while True:
            with suppress(OSError):
                if pacer.due():
                    connection.sendto(b"%d\n" % recorder.asked(time.monotonic_ns()), (address, PORT))
                if select.select([connection], [], [], PERIOD_SECONDS / 2)[0]:
                    recorder.answered(int(connection.recv(32)), time.monotonic_ns())


if __name__ == "__main__":
    run_client(Recorder(int(sys.argv[1])), sys.argv[2])
