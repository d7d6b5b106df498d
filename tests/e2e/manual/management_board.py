"""A mock IPMI management board (BMC) that controls the power of a lab machine.

The lab has no IPMI hardware. Debian's ``fence_ipmilan`` runs unchanged, but the ``ipmitool`` that it calls is replaced
by a script that sends its arguments over HTTP to the board's address inside the lab.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import pairwise

from hasys.lab.shell import in_netns
from tests.e2e.manual.servers import Servers

ADDRESS, PORT = "192.0.2.21", 623
IPMITOOL = """#!/bin/sh
arguments=$*
while [ $# -gt 0 ]; do
  case $1 in -H) host=$2 ;; -p) port=$2 ;; esac
  shift
done
exec curl --silent --show-error --fail --noproxy '*' --data-binary "$arguments" "http://$host:$port/"
"""


class ManagementBoard:
    """The board of one machine. It accepts IPMI 2.0 (``lanplus``) logins of the user ``hasys``."""

    def __init__(self, servers: Servers, machine: str, password: str) -> None:
        self._servers, self._machine = servers, machine
        self.password = password
        self.actions: list[str] = []
        """The power actions that the board has executed: ``off`` and ``on``."""

    def replace_ipmitool(self, machine: str) -> None:
        """Replace the installed ipmitool of a machine with the client of this board."""
        self._servers[machine].run("test -x /usr/bin/ipmitool")
        self._servers.write(machine, "/usr/bin/ipmitool", IPMITOOL)

    def execute(self, arguments: list[str]) -> str | None:
        """Execute the arguments of ``ipmitool ... chassis power ACTION``. Return None if the login fails."""
        options, action = dict(pairwise(arguments)), arguments[-1]
        if [options.get(name) for name in ("-I", "-U", "-P")] != ["lanplus", "hasys", self.password]:
            return None
        server = self._servers[self._machine]
        if action == "status":
            return f"Chassis Power is {'on' if server.machine.on else 'off'}"
        {"off": server.power_off, "on": lambda: self._servers.lab.power_on(self._machine)}[action]()
        self.actions.append(action)
        return f"Chassis Power Control: {action}"


@contextmanager
def management_board(servers: Servers, machine: str, password: str) -> Iterator[ManagementBoard]:
    """Serve the board of ``machine`` on the lab's client, so that it stays reachable while the machine is not."""
    board = ManagementBoard(servers, machine, password)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            reply = board.execute(self.rfile.read(int(self.headers["Content-Length"])).decode().split())
            self.send_response(HTTPStatus.OK if reply else HTTPStatus.FORBIDDEN)
            self.end_headers()
            self.wfile.write(f"{reply or ''}\n".encode())

    client = servers.lab.client
    client.run("ip", "addr", "add", f"{ADDRESS}/24", "dev", "eth0")
    with in_netns(client.netns, lambda: HTTPServer((ADDRESS, PORT), Handler)) as server:
        threading.Thread(target=server.serve_forever, name="management board", daemon=True).start()
        try:
            yield board
        finally:
            server.shutdown()
