"""Answer NetBIOS name requests for one name at a virtual IP.

Every response has the virtual IP as its source. The guard's address filter therefore drops the responses of a node
whose lease has expired, even if its agent still runs.
"""

import contextlib
import socket
from dataclasses import dataclass
from ipaddress import IPv4Interface

import anyio

from hasys.resources.netbios_name import packets
from hasys.resources.netbios_name.packets import Name, Opcode, Packet

ANSWER_TTL_SECONDS = 300
MAX_PACKET_BYTES = 576
_REBIND_SECONDS = 5.0
_IP_FREEBIND = 15


@dataclass(frozen=True, slots=True)
class NameAddress:
    """The virtual IP to which a name resolves on this node, and its interface."""

    address: IPv4Interface
    interface: str
    elsewhere: tuple[str, ...] = ()
    """The addresses to which the name resolves while the group runs on other nodes."""

    @property
    def ip(self) -> str:
        return str(self.address.ip)

    @property
    def broadcast(self) -> str:
        """The broadcast address of the network, or "" if the prefix is too long to have one."""
        network = self.address.network
        return str(network.broadcast_address) if network.num_addresses > 2 else ""


def open_socket(address: str, port: int = 0, interface: str = "") -> socket.socket:
    """Return a non-blocking UDP socket that may send broadcasts. Raises :class:`OSError`."""
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        sock.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        if port:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # nmbd has the same port open.
        if interface:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface.encode())
        sock.bind((address, port))
    except OSError:
        sock.close()
        raise
    return sock


def response_to(request: Packet, name: str, address: str) -> bytes | None:
    """Return the response of the owner of ``name`` to a request, or None if it must not respond."""
    names = [Name(name, suffix) for suffix in packets.SUFFIXES]
    if request.is_response:
        return None
    if request.opcode == Opcode.QUERY and request.record_type == packets.TYPE_STATUS:
        return packets.status_response(request, names) if request.name.text in (name, "*") else None
    if request.opcode == Opcode.QUERY and request.name in names:
        return packets.address_response(request, address, ANSWER_TTL_SECONDS)
    if request.opcode == Opcode.QUERY and not request.is_broadcast:
        return packets.not_found_response(request)  # A WINS server checks in this way whether a name is still in use.
    if request.opcode == Opcode.REGISTRATION and request.name in names and request.addresses not in ((), (address,)):
        return packets.address_response(request, request.addresses[0], 0, packets.NAME_IN_USE)
    return None


class Responder:
    """The sockets at which this node answers for a name.

    No socket has the wildcard address, so an nmbd on this node keeps the requests to the node's own addresses and also
    receives every broadcast.
    """

    def __init__(self, name: str, target: NameAddress) -> None:
        self._name, self._target = name, target
        self._unicast: socket.socket

    async def serve(self) -> None:
        """Respond to requests until cancelled. Raises :class:`OSError` if a socket cannot be opened."""
        target = self._target
        with contextlib.ExitStack() as stack:
            listeners = [
                stack.enter_context(open_socket(address, packets.PORT, target.interface))
                for address in ((target.broadcast, "255.255.255.255") if target.broadcast else ())
            ]
            async with anyio.create_task_group() as tasks:
                for listener in listeners:
                    tasks.start_soon(self._respond, listener)
                while True:
                    # nmbd binds each address that it discovers, and the kernel then prefers its newer socket.
                    self._unicast = open_socket(target.ip, packets.PORT, target.interface)
                    with self._unicast, anyio.move_on_after(_REBIND_SECONDS):
                        await self._respond(self._unicast)

    async def _respond(self, listener: socket.socket) -> None:
        while True:
            await anyio.wait_readable(listener)
            with contextlib.suppress(OSError):  # The client repeats a request whose response is lost.
                data, client = listener.recvfrom(MAX_PACKET_BYTES)
                request = packets.decode(data)
                if request is None or not (listener is self._unicast or request.is_broadcast):
                    continue
                if response := response_to(request, self._name, self._target.ip):
                    self._unicast.sendto(response, client)
