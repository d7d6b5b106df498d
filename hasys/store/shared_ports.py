"""The network input of a store that shares its ports with the stores of other clusters."""

import socket
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(slots=True)
class SharedPorts:
    """Replaces the listening sockets of a store on a shared witness (:mod:`hasys.node.shared_witness`).

    The store's components register their callbacks here instead of binding ports. The owner calls them in the store's
    event loop.
    """

    lease_sockets: Mapping[str, socket.socket]
    """The UDP socket of each local address. The store only sends on them."""
    api_target: str
    """The private gRPC address at which the store serves its API."""
    on_peer_connection: Callable[[socket.socket, str], None] | None = None
    """Receives a new connection to the consensus port, and its source address."""
    on_datagram: Callable[[bytes, tuple[socket.socket, tuple[Any, ...]]], None] | None = None
    """Receives a datagram for the lease port, and the route for the reply."""
