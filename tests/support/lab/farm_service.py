"""A TCP service for a farm in the lab that answers with its node's name, and clients that count the answers."""

import json
import sys
import time
from collections import Counter

from tests.support.lab.environment import VIP
from tests.support.lab.instrumented import Lab

SERVER_SCRIPT = f"""
import os, socketserver
class Answer(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.sendall(os.environ["HASYS_NODE"].encode())
class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
Server(("{VIP}", 8080), Answer).serve_forever()
"""
CLIENTS_SCRIPT = f"""
import json, socket
found = []
for _ in range(40):
    try:
        with socket.create_connection(("{VIP}", 8080), timeout=0.3) as s:
            found.append(s.recv(16).decode())
    except OSError as e:
        found.append("")
print(json.dumps(found))
"""


def count_answers(lab: Lab) -> Counter[str]:
    """Make 40 connections in sequence, and count the answers by node."""
    return Counter(json.loads(lab.client.run(sys.executable, "-c", CLIENTS_SCRIPT)))


def wait_served_by(lab: Lab, names: set[str], timeout: float) -> float:
    """Wait until every client is answered and exactly these nodes answer, and return the elapsed seconds."""
    started_at = time.monotonic()
    while set(counts := count_answers(lab)) != names:
        assert time.monotonic() < started_at + timeout, f"{counts} in place of {names}"
    return time.monotonic() - started_at
