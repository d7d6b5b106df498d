"""The operations of this package that reach the kernel."""

import socket
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from hasys.resources.virtual_ip import connections, tickle
from hasys.resources.virtual_ip.connections import Connection, SynListener


@dataclass(frozen=True, slots=True)
class Kernel:
    """The functions that read connections and send packets. Tests replace them."""

    list_connections: Callable[[Collection[str]], Mapping[str, set[Connection]]] = connections.list_connections
    create_syn_listener: Callable[[socket.AddressFamily], SynListener] = SynListener
    abort_leftovers: Callable[[Collection[str]], None] = connections.abort_leftovers
    send_tickles: Callable[[str, Collection[Connection]], int] = tickle.send_tickles
