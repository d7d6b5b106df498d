"""A server that appends each request to a journal before it answers, and a client that records the answers.

Usage: ``python -m tests.support.lab.journal RECORD ADDRESS``, which runs the client.
"""

from __future__ import annotations

import select
import socket
import sys
import time
from contextlib import suppress

from hasys.lab.records import Pacer, Recorder, be_punctual

PORT = 7000
PERIOD_SECONDS = 0.01
SERVER_SCRIPT = f"""
import os, socket, sys
journal = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o640)
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind((sys.argv[2], {PORT}))
while True:
    line, client = server.recvfrom(32)
    os.write(journal, line)
    if int(line) % 10 == 0:
        os.fsync(journal)
    server.sendto(line, client)
"""
"""The server. Its arguments are the path of the journal and the address to listen on."""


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
