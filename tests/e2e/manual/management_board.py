"""An IPMI management board (BMC) that controls the power of a lab machine.

OpenIPMI's simulator runs on a machine of its own, so it stays reachable while the server is not. It has no power
switch, and calls a program instead. That program asks this process over HTTP, inside the lab.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer

from hasys.lab.shell import in_netns
from tests.e2e.manual.servers import Servers

ADDRESS = "192.0.2.21"
_SWITCH_ADDRESS, _SWITCH_PORT = "192.0.2.200", 8623
_SWITCH = f"""#!/bin/sh
exec curl --silent --show-error --fail --noproxy '*' --data-binary "$*" http://{_SWITCH_ADDRESS}:{_SWITCH_PORT}/
"""
_LAN = """name "board"
set_working_mc 0x20
startlan 1
  addr {address} 623
  priv_limit admin
  guid a123456789abcdefa123456789abcdef
endlan
chassis_control "sh /etc/ipmi/switch"
user 2 true "hasys" "{password}" admin 10
"""
_CONTROLLER = """mc_setbmc 0x20
mc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02
mc_enable 0x20
"""


class ManagementBoard:
    """The board of one machine. It accepts IPMI 2.0 (``lanplus``) logins of the user ``hasys``."""

    def __init__(self, servers: Servers, machine: str) -> None:
        self._servers, self._machine = servers, machine
        self.actions: list[str] = []
        """How the board has switched the power: ``off`` and ``on``."""
        # The package's service would load drivers into the kernel, which all machines share.
        (units := servers.lab.record.data / "board/files/etc/systemd/system").mkdir(parents=True)
        (units / "openipmi.service").symlink_to("/dev/null")
        servers.boot("board", software=["openipmi"], installed=False, addresses={"board": ADDRESS})
        servers.write("board", "/etc/ipmi/switch", _SWITCH)
        servers.write("board", "/etc/ipmi/controller", _CONTROLLER)

    def start(self, password: str) -> None:
        """Start or restart the simulator with this password."""
        self._servers.write("board", "/etc/ipmi/lan.conf", _LAN.format(address=ADDRESS, password=password))
        simulator = "ipmi_sim -n -c /etc/ipmi/lan.conf -f /etc/ipmi/controller -s $(mktemp -d)"
        self._servers["board"].run(f"systemctl stop simulator; systemd-run --collect -u simulator {simulator}")
        self._servers.wait_success("board", "ss -lun | grep :623")

    def disconnect(self) -> None:
        """Make the board silent, as when it has lost its power together with the server."""
        self._servers["board"].machine.drop()

    def switch(self, request: str) -> str:
        """Answer the simulator's ``get power``, ``set power 0`` or ``set power 1``."""
        server = self._servers[self._machine]
        if request == "set power 0" and server.machine.on:
            server.power_off()
            self.actions.append("off")
        elif request == "set power 1" and not server.machine.on:
            self._servers.lab.power_on(self._machine)
            self.actions.append("on")
        return f"power:{server.machine.on:d}\n" if request == "get power" else ""


@contextmanager
def management_board(servers: Servers, machine: str, password: str) -> Iterator[ManagementBoard]:
    """Yield the running board of ``machine``."""
    board = ManagementBoard(servers, machine)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            reply = board.switch(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response(HTTPStatus.OK)
            self.end_headers()
            self.wfile.write(reply.encode())

    with in_netns(servers.lab.client.netns, lambda: HTTPServer((_SWITCH_ADDRESS, _SWITCH_PORT), Handler)) as server:
        threading.Thread(target=server.serve_forever, name="power switch", daemon=True).start()
        try:
            board.start(password)
            yield board
        finally:
            server.shutdown()
