"""Guests that run an IPVS director, with its real servers and clients."""

import itertools
import os
import socket
import socketserver
import struct
import threading
from collections import Counter
from contextlib import suppress
from pathlib import Path

from hasys.lab.shell import in_netns, run, until
from tests.e2e.vm.guests import SLOW_TIMEOUT, VIP, VmEnv

PORT = 80
CONNECTIONS = 60
_SERVER_IDS = itertools.count(1)


class NameHandler(socketserver.StreamRequestHandler):
    """Answers each line with the name of its server."""

    def handle(self) -> None:
        with suppress(OSError):
            while self.rfile.readline():
                self.wfile.write(f"{self.server.name}\n".encode())  # type: ignore[attr-defined]


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 256


class RealServer:
    """A backend server in its own network namespace on the bridge."""

    def __init__(
        self, name: str, address: str, handler: type[socketserver.BaseRequestHandler] = NameHandler, gateway: str = ""
    ) -> None:
        """Create the namespace. Pass ``gateway`` for NAT; without it, the server also gets the virtual address."""
        self.name, self._handler = name, handler
        number = next(_SERVER_IDS)  # An earlier listener can keep its namespace alive for a while.
        self.netns, self._port = f"hasys-vm-{os.getpid()}-{number}", f"server{number}"
        run("ip", "netns", "add", self.netns)
        run("ip", "link", "add", self._port, "type", "veth", "peer", "name", "eth0", "netns", self.netns)
        run("ip", "link", "set", self._port, "master", "br0", "up")
        suppress_arp = (
            "echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore; echo 2 >/proc/sys/net/ipv4/conf/all/arp_announce"
        )
        run("ip", "netns", "exec", self.netns, "sh", "-c", suppress_arp)
        for command in (
            f"addr add {address}/24 dev eth0",
            "link set lo up",
            "link set eth0 up",
            f"route add default via {gateway}" if gateway else f"addr add {VIP}/32 dev lo",
        ):
            run("ip", "-n", self.netns, *command.split())
        self._server: Server | None = None

    def start(self) -> None:
        in_netns(self.netns, self._listen)

    def _listen(self) -> None:
        self._server = Server(("0.0.0.0", PORT), self._handler)
        self._server.name = self.name  # type: ignore[attr-defined]
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()

    def stop(self) -> None:
        """Stop accepting connections. Open connections remain."""
        assert self._server is not None
        self._server.shutdown()
        self._server.server_close()

    def close(self) -> None:
        run("ip", "link", "del", self._port)
        run("ip", "netns", "del", self.netns)


class Client:
    """One connection to the virtual address."""

    def __init__(self, port: int = 0) -> None:
        """Connect from the source port ``port``, or from any port if it is 0."""
        self._socket = socket.create_connection((VIP, PORT), timeout=SLOW_TIMEOUT, source_address=("", port))
        self._lines = self._socket.makefile("r")
        self.server = self.request()

    def request(self) -> str:
        """Return the name of the server that answers, or an empty string if the connection is broken."""
        try:
            self._socket.sendall(b"who\n")
            return self._lines.readline().strip()
        except OSError:
            return ""

    def close(self) -> None:
        self._socket.close()

    def lose_power(self) -> None:
        """Close the connection without letting any packet reach the server."""
        rules = "add table ip lost; add chain ip lost out { type filter hook output priority 0; }"
        run("nft", f"{rules}; add rule ip lost out tcp flags & (fin|rst) != 0 drop")
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self._lines.close()
        self.close()
        run("nft", "delete table ip lost")


class DirectorEnv(VmEnv):
    """Guests that act as IPVS directors. No hasys node runs in them."""

    PRELOADED_MODULES = ("tests.e2e.vm.balancer", "pyroute2")
    PREFER_UML = True

    def _configure_members(self, directory: Path) -> None:
        directory.mkdir()

    def rules(self, name: str) -> str:
        return self.sh(name, "ipvsadm -Ln 2>/dev/null | tail -n +4")

    def start_director(self, name: str, *servers: str) -> None:
        """Make a guest the director: install the rules first, then add the address."""
        assert self.run_step(name, "balancer", "run", VIP, str(PORT), *servers) == ("", 0)
        assert self.rules(name).count("->") == sum("=" not in arg for arg in servers)
        self.sh(name, f"ip address add {VIP}/24 dev eth0; arping -q -U -c 2 -I eth0 {VIP}")

    def stop_director(self, name: str, *servers: str) -> None:
        """Remove the rules, as a later agent would."""
        assert self.run_step(name, "balancer", "stop", VIP, str(PORT), *servers) == ("", 0)

    def wait_for_log(self, name: str, text: str) -> None:
        """Wait until the driver in a guest has logged this text."""
        until(lambda: text in self.sh(name, "cat /run/told"), SLOW_TIMEOUT, text, every=0.5)


def count_by_server(count: int = 20) -> Counter[str]:
    """Open ``count`` new connections, and count them by the server that answered."""
    clients = [Client() for _ in range(count)]
    for client in clients:
        client.close()
    return Counter(client.server for client in clients)
