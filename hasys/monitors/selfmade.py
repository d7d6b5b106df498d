"""A connection that a machine made to itself though nobody listens there."""

from __future__ import annotations

import errno
import os
import socket
import struct
from typing import Protocol


class ConnectedSocket(Protocol):
    """What is asked of it, also by the one that asyncio shows."""

    def getsockname(self) -> object: ...

    def getpeername(self) -> object: ...

    def setsockopt(self, level: int, option: int, value: bytes, /) -> None: ...


def reject_self_connection(sock: ConnectedSocket) -> None:
    """The kernel may choose for the connection the very port that it asks for: then TCP connects it with itself. Raises
    ``ConnectionRefusedError``; the port is free as soon as it is closed, not a minute later."""
    if sock.getsockname() == sock.getpeername():
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
