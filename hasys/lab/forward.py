"""Port forwarding from the host's loopback interface into a lab.

The addresses of a lab exist only in its namespaces. On the host the same address may belong to another machine.
"""

import select
import socket
import threading
from contextlib import suppress

from hasys.lab.shell import in_netns

_CONNECT_TIMEOUT = 10.0
"""The timeout for connecting, in seconds. A connection that is opened during a failover waits for the new Active."""
_IDLE_TIMEOUT = 30.0
"""The seconds after which an idle connection is closed. A machine that loses power never closes its connections."""


class PortForward:
    """Listens on a free loopback port and relays each TCP connection to an IPv4 address in a network namespace."""

    def __init__(self, netns: str, target: tuple[str, int]) -> None:
        self._netns, self._target = netns, target
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._thread = threading.Thread(target=self._accept, name="port-forward", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop accepting connections."""
        self._listener.shutdown(socket.SHUT_RDWR)  # interrupts accept()
        self._thread.join()
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._relay, args=(client,), name="port-forward", daemon=True).start()

    def _relay(self, client: socket.socket) -> None:
        with suppress(OSError), client, in_netns(self._netns, socket.socket) as upstream:
            upstream.settimeout(_CONNECT_TIMEOUT)
            client.settimeout(_IDLE_TIMEOUT)
            upstream.connect(self._target)
            peers = {client: upstream, upstream: client}
            while peers and (readable := select.select(list(peers), [], [], _IDLE_TIMEOUT)[0]):
                for source in readable:
                    if data := source.recv(65536):
                        peers[source].sendall(data)
                    else:
                        peers.pop(source).shutdown(socket.SHUT_WR)
