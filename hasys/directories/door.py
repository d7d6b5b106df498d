"""Where connections for replicated directories come in: at the node's lease port, over TCP.

The agent listens there for all groups. Who dials says first which group is meant, in one short plain line; then the
socket goes to that group's worker, which alone sees what follows. A worker that ends takes no port with it.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import anyio
from anyio.abc import TaskGroup

from hasys.directories.talk import handoff_socket

_GREETING = re.compile(rb"hasys directories 1 ([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)\n")
""":func:`hasys.directories.talk.greeting`."""
MAX_GREETING_BYTES = 100
"""Bytes."""
GREETING_TIMEOUT_SECONDS = 5.0
"""Seconds until that line must be there."""
MAX_PENDING_CONNECTIONS = 64
"""Connections whose line is not there yet; more are closed at once."""
_FREEBIND = {socket.AF_INET: (socket.IPPROTO_IP, 15), socket.AF_INET6: (socket.IPPROTO_IPV6, 78)}
"""IP_FREEBIND, ip(7): an address may be bound before its interface is up."""


class ReplicationListener:
    """Runs in the agent."""

    def __init__(self, run_dir: Path) -> None:
        self._run_dir = run_dir
        self._waiting = 0

    async def serve(self, addresses: Sequence[str], port: int) -> None:
        """Take connections until cancelled. Raises OSError when an address cannot be listened at."""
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
            except OSError:  # it has gone already; or we have no descriptor left, and somebody ends soon
                await anyio.sleep(0.01)
                continue
            if self._waiting < MAX_PENDING_CONNECTIONS:
                self._waiting += 1
                tasks.start_soon(self._dispatch, sock)
            else:
                sock.close()

    async def _dispatch(self, sock: socket.socket) -> None:
        try:
            sock.setblocking(False)
            with sock, suppress(OSError), anyio.move_on_after(GREETING_TIMEOUT_SECONDS):
                group = await _read_greeting(sock)
                if group:
                    self._pass_to_worker(sock, group)
        finally:
            self._waiting -= 1

    def _pass_to_worker(self, sock: socket.socket, group: str) -> None:
        """Where no worker listens, or it is busy, the connection ends: who dialled tries again."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as channel:
            channel.connect(str(handoff_socket(self._run_dir, group)))
            socket.send_fds(channel, [b"1"], [sock.fileno()])


async def _read_greeting(sock: socket.socket) -> str:
    """Reads that line, and nothing behind it. Empty: it is none."""
    line = b""
    while not line.endswith(b"\n"):
        await anyio.wait_readable(sock)
        peeked = sock.recv(MAX_GREETING_BYTES - len(line), socket.MSG_PEEK)
        line += sock.recv(peeked.find(b"\n") + 1 or len(peeked))
        if not peeked or len(line) == MAX_GREETING_BYTES:
            break
    match = _GREETING.fullmatch(line)
    return match[1].decode() if match else ""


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
