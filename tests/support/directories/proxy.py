"""A TCP proxy in front of a node's replication listener that simulates network faults."""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress


class FaultProxy:
    """A proxy to a local port that can stall or close its connections."""

    def __init__(self, target_port: int) -> None:
        self._target_port = target_port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        self._forwarding = threading.Event()
        self._forwarding.set()
        self._sockets: set[socket.socket] = set()
        self._threads: list[threading.Thread] = []
        self._start_thread(self._accept)

    def unplug(self) -> None:
        """Stop forwarding without notifying either end, as an unplugged cable does."""
        self._forwarding.clear()

    def plug_in(self) -> None:
        """Resume forwarding. Existing connections are closed, so data that was in flight never arrives."""
        self.close_connections()
        self._forwarding.set()

    def close_connections(self) -> None:
        """Close every connection."""
        for sock in list(self._sockets):
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Shut the proxy down permanently."""
        self.plug_in()
        self._listener.shutdown(socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join(10)
        self._listener.close()

    def _start_thread(self, target: Callable[..., None], *arguments: object) -> None:
        self._threads.append(threading.Thread(target=target, args=arguments, daemon=True))
        self._threads[-1].start()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                server = socket.socket()
                try:
                    server.connect(("127.0.0.1", self._target_port))
                except OSError:
                    client.close()
                    server.close()
                    continue
                self._sockets |= {client, server}
                self._start_thread(self._forward, client, server)
                self._start_thread(self._forward, server, client)

    def _forward(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(1 << 16):
                self._forwarding.wait()
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)
        self._sockets.discard(source)
        source.close()
