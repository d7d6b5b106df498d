"""Detect a TCP socket that connected to itself although nothing listens on the port."""

import errno
import os
import socket
import struct
from typing import Protocol


class ConnectedSocket(Protocol):
    """The socket methods used here. asyncio's socket wrapper provides them too."""

    def getsockname(self) -> object: ...

    def getpeername(self) -> object: ...

    def setsockopt(self, level: int, option: int, value: bytes, /) -> None: ...


def reject_self_connection(sock: ConnectedSocket) -> None:
    """Raise ``ConnectionRefusedError`` if the socket is connected to itself.

    The kernel can choose the destination port as the ephemeral source port, and TCP then connects the socket to itself.
    Lingering is disabled for such a socket, so that closing it frees the port at once instead of a minute later.
    """
    if sock.getsockname() == sock.getpeername():
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
