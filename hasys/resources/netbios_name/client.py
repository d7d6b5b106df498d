"""Send NetBIOS name requests to a WINS server or to the local network."""

import contextlib
import itertools
import secrets
import socket
from collections.abc import Callable, Sequence

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.netbios_name import packets
from hasys.resources.netbios_name.packets import Name, Opcode, Packet
from hasys.resources.netbios_name.responder import MAX_PACKET_BYTES, NameAddress, open_socket

REGISTRATION_TTL_SECONDS = 3600
"""The requested lifetime of a WINS record. Servers raise it to their own minimum, which is usually hours or days."""
_ATTEMPTS = 3
_BROADCAST_TIMEOUT_SECONDS, _UNICAST_TIMEOUT_SECONDS, _RELEASE_TIMEOUT_SECONDS = 0.25, 1.0, 0.1
_CHALLENGE_TIMEOUT_SECONDS = 60.0
"""The time that a WINS server gets to find out whether the previous owner of a name still responds."""


class NetbiosError(HasysError):
    """A name could not be claimed or registered."""


async def find_other_owner(name: str, target: NameAddress) -> str:
    """Return another address with which a host on the local network answers for ``name``, or ""."""
    if not target.broadcast:
        return ""
    transaction = secrets.randbits(16)
    request = packets.query(transaction, Name(name, packets.FILE_SERVER), broadcast=True)
    response = await _exchange(
        target.ip,
        target.broadcast,
        request,
        _BROADCAST_TIMEOUT_SECONDS,
        lambda packet, _: not packet.result and bool({*packet.addresses} - {target.ip}),
    )
    return next(address for address in response.addresses if address != target.ip) if response else ""


async def register(server: str, name: str, address: str) -> str:
    """Register or renew ``name`` at a WINS server. Return why that failed, or ""."""
    errors: list[str] = []

    async def register_service(suffix: int) -> None:
        request = packets.registration(secrets.randbits(16), Name(name, suffix), address, REGISTRATION_TTL_SECONDS)
        try:
            if others := await _find_other_addresses(server, Name(name, suffix), address):
                await release([server], name, others, address)
                errors.append(_intruder_message(server, name, others))
            if result := (await _call_server(address, server, request)).result:
                errors.append(_refusal_message(server, name, result))
        except NetbiosError as error:
            errors.append(str(error))

    async with anyio.create_task_group() as tasks:  # The server may challenge the previous owner for each service.
        for suffix in packets.SUFFIXES:
            tasks.start_soon(register_service, suffix)
    return next(iter(errors), "")


async def _find_other_addresses(server: str, name: Name, address: str) -> list[str]:
    """Return the addresses in the record of a name besides its owner's.

    Samba adds a second host that registers the name as another address of the owner, instead of refusing it.
    """
    response = await _call_server(address, server, packets.query(secrets.randbits(16), name, broadcast=False))
    return [other for other in response.addresses if other != address] if address in response.addresses else []


def _intruder_message(server: str, name: str, addresses: Sequence[str]) -> str:
    return msg(
        "netbios.other_address_removed",
        "{address} also registered {name} at the WINS server {server}, and was removed there; rename that host",
        address=", ".join(addresses),
        name=name,
        server=server,
    )


def _refusal_message(server: str, name: str, result: int) -> str:
    if result == packets.NAME_IN_USE:
        return msg(
            "netbios.registered_to_other",
            t"the WINS server {server} has {name} registered to another host; rename that host, or delete its static "
            t"record",
        )
    return msg(
        "netbios.registration_refused",
        t"the WINS server {server} refused to register {name} (result code {result}); see its log",
    )


async def release(servers: Sequence[str], name: str, addresses: Sequence[str], source: str) -> None:
    """Release ``name`` at each WINS server that has it with one of ``addresses``.

    A stop waits for this function, so it gives up quickly and reports no error.
    """

    async def send(server: str, request: bytes) -> None:
        with contextlib.suppress(NetbiosError):
            await _exchange(source, server, request, _RELEASE_TIMEOUT_SECONDS)

    async with anyio.create_task_group() as tasks:
        for server, address, suffix in itertools.product(servers, addresses, packets.SUFFIXES):
            tasks.start_soon(send, server, packets.release(secrets.randbits(16), Name(name, suffix), address))


async def check_server(server: str, name: str) -> str:
    """Return why this node cannot use a WINS server, or "" if the server responds to a query."""
    request = packets.query(secrets.randbits(16), Name(name, packets.FILE_SERVER), broadcast=False)
    try:
        await _call_server("", server, request)
    except NetbiosError as error:
        return str(error)
    return ""


async def _call_server(source: str, server: str, request: bytes) -> Packet:
    response = await _exchange(source, server, request, _UNICAST_TIMEOUT_SECONDS)
    if response is None:
        raise NetbiosError(
            msg(
                "netbios.server_unreachable",
                t"the WINS server {server} does not respond; check that it runs and that UDP port 137 is open",
            )
        )
    return response


async def _exchange(
    source: str, destination: str, request: bytes, timeout: float, accept: Callable[[Packet, str], bool] | None = None
) -> Packet | None:
    """Send a request a few times, and return the first response that ``accept`` selects, or None.

    Without ``accept``, any response from ``destination`` counts.
    """
    accept = accept or (lambda _, sender: sender == destination)
    try:
        with open_socket(source) as sock:
            for _ in range(_ATTEMPTS):
                sock.sendto(request, (destination, packets.PORT))
                with anyio.move_on_after(timeout) as scope:
                    challenge_deadline = anyio.current_time() + _CHALLENGE_TIMEOUT_SECONDS
                    while (response := await _receive(sock, request, accept)).opcode == Opcode.WAIT:
                        scope.deadline = challenge_deadline
                    return response
    except OSError as error:
        raise NetbiosError(
            msg("netbios.send_failed", "cannot send to {address}: {cause}", address=destination, cause=error.strerror)
        ) from None
    return None


async def _receive(sock: socket.socket, request: bytes, accept: Callable[[Packet, str], bool]) -> Packet:
    while True:
        await anyio.wait_readable(sock)
        try:
            data, (sender, _) = sock.recvfrom(MAX_PACKET_BYTES)
        except BlockingIOError:  # The kernel dropped a datagram with a bad checksum.
            continue
        packet = packets.decode(data) if data[:2] == request[:2] else None
        if packet is not None and packet.is_response and accept(packet, sender):
            return packet
