"""Open the socket on which a web manager accepts browsers."""

import socket

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.portable import sockets


def listen(address: str, port: int) -> socket.socket:
    """Return the listening socket.

    It is opened early, so that a port conflict stops the startup. Raises ``Refused``.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    sockets.allow_rebind(listener)
    try:
        listener.bind((address, port))
        listener.listen()  # clients that connect during startup wait instead of being refused
    except OSError as error:
        listener.close()
        raise Refused(
            msg(
                "manager_server.listen_failed",
                "cannot listen on {address} port {port}: {error}; see --listen",
                address=address,
                port=port,
                error=error.strerror,
            )
        ) from None
    return listener
