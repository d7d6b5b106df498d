"""Accept replication connections on the node's lease port, over TCP.

The agent listens for all groups. A client first sends one short plain-text line that names the group. The agent then
passes the socket to that group's worker, which alone sees the rest of the traffic. The port therefore stays open when a
worker exits. The tunnels of migrating applications and the connection lists of virtual IPs use the same port, with
greetings of their own.
"""

import re
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import anyio
from anyio.abc import TaskGroup

from hasys.directories.paths import handoff_socket_path

_GREETING = re.compile(rb"hasys (directories|migration) 1 ([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)\n")
"""Matches the line that :func:`hasys.directories.control_protocol.greeting` produces, or that of a tunnel."""
MAX_GREETING_BYTES = 100
GREETING_TIMEOUT_SECONDS = 5.0
"""The time that a client has to send the greeting."""
MAX_PENDING_CONNECTIONS = 64
"""The maximum number of connections that have not sent their greeting yet. Further ones are closed at once."""
_FREEBIND = {socket.AF_INET: (socket.IPPROTO_IP, 15), socket.AF_INET6: (socket.IPPROTO_IPV6, 78)}
"""IP_FREEBIND (see ip(7)) allows binding an address before its interface is up."""


class ReplicationListener:
    """Runs in the agent, and passes incoming replication connections to the workers."""

    def __init__(self, run_dir: Path, on_migration: Callable[[socket.socket, str], None] | None = None) -> None:
        """Create the listener. ``on_migration`` gets a tunnel's socket, which is closed afterwards, and its group."""
        self._run_dir = run_dir
        self._handlers = {"directories": self._pass_to_worker, "migration": on_migration}
        self._waiting = 0
        self.acceptors: dict[bytes, Callable[[socket.socket], None]] = {}
        """For each greeting that names no group, the function that takes ownership of the socket."""

    async def serve(self, addresses: Sequence[str], port: int) -> None:
        """Accept connections until cancelled. Raises ``OSError`` if an address cannot be bound."""
        listeners: list[socket.socket] = []
        try:
            listeners += (_listen(address, port) for address in addresses)
            async with anyio.create_task_group() as tasks:
                for listener in listeners:
                    tasks.start_soon(self._accept_loop, listener, tasks)
        finally:
            for listener in listeners:
                listener.close()

    async def _accept_loop(self, listener: socket.socket, tasks: TaskGroup) -> None:
        while True:
            await anyio.wait_readable(listener)
            try:
                sock, _ = listener.accept()
            except OSError:  # the client is gone, or descriptors have run out for the moment
                await anyio.sleep(0.01)
                continue
            if self._waiting < MAX_PENDING_CONNECTIONS:
                self._waiting += 1
                tasks.start_soon(self._route_connection_by_group, sock)
            else:
                sock.close()

    async def _route_connection_by_group(self, sock: socket.socket) -> None:
        try:
            sock.setblocking(False)
            with sock, suppress(OSError), anyio.move_on_after(GREETING_TIMEOUT_SECONDS):
                line = await _read_greeting(sock)
                if accept := self.acceptors.get(line):
                    accept(sock.dup())
                elif (match := _GREETING.fullmatch(line)) and (handler := self._handlers[match[1].decode()]):
                    handler(sock, match[2].decode())
        finally:
            self._waiting -= 1

    def _pass_to_worker(self, sock: socket.socket, group: str) -> None:
        """Pass a socket to the group's worker.

        If that is absent or busy, the connection ends and the client retries.
        """
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as channel:
            channel.connect(str(handoff_socket_path(self._run_dir, group)))
            socket.send_fds(channel, [b"1"], [sock.fileno()])


async def _read_greeting(sock: socket.socket) -> bytes:
    """Read the first line and nothing beyond it."""
    line = b""
    while not line.endswith(b"\n"):
        await anyio.wait_readable(sock)
        peeked = sock.recv(MAX_GREETING_BYTES - len(line), socket.MSG_PEEK)
        line += sock.recv(peeked.find(b"\n") + 1 or len(peeked))
        if not peeked or len(line) == MAX_GREETING_BYTES:
            break
    return line


def _listen(address: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.setsockopt(*_FREEBIND[family], 1)
        sock.bind((address, port))
        sock.listen(MAX_PENDING_CONNECTIONS)
    except OSError:
        sock.close()
        raise
    return sock
