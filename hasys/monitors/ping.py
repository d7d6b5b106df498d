"""Do other machines answer? ICMP echo to addresses, and to the node's default gateways."""

from __future__ import annotations

import ipaddress
import secrets
import socket
import struct
import time

import anyio

from hasys.model.errors import HasysError
from hasys.model.icmp import build_echo_request
from hasys.monitors import routes
from hasys.monitors.port import Check, CheckResult, combine_errors
from hasys.v1 import monitors_pb2 as mpb

MAX_ATTEMPTS = 3
"""Requests within one look: one lost datagram says nothing about a machine."""
RETRY_SECONDS = 0.3
"""Seconds to the next request."""
_ECHO_REQUEST_TYPE, _ECHO_REPLY_TYPE = {4: 8, 6: 128}, {4: 0, 6: 129}


class PingCheck(Check):
    def __init__(self, spec: mpb.PingMonitor) -> None:
        self._spec = spec

    async def run(self) -> CheckResult:
        addresses = [str(ipaddress.ip_address(text)) for text in self._spec.addresses]
        if self._spec.gateway:
            gateways = {a for per_interface in routes.read_gateways().values() for a in per_interface if ":" not in a}
            if not gateways:
                return CheckResult("this node has no default gateway")
            addresses += sorted(gateways)
        round_trips: dict[str, float] = {}

        async def measure(address: str) -> None:
            round_trip = await ping(address)
            if round_trip is not None:
                round_trips[address] = round_trip

        # those that did not answer by the time-out are named; waiting for it is what TRIES are for
        async with anyio.create_task_group() as tasks:
            for address in addresses:
                tasks.start_soon(measure, address)
        result = combine_errors(
            self._spec.need, {a: "" if a in round_trips else f"{a} does not answer" for a in addresses}
        )
        slowest = max(round_trips.values(), default=None)
        return CheckResult(result.error, value=None if slowest is None else slowest * 1000, unit="ms")


async def ping(address: str) -> float | None:
    """Seconds until the machine answered; None: not within :data:`MAX_ATTEMPTS`. Raises ``HasysError`` without permission."""
    version = ipaddress.ip_address(address).version
    family = socket.AF_INET if version == 4 else socket.AF_INET6
    protocol = socket.IPPROTO_ICMP if version == 4 else socket.IPPROTO_ICMPV6
    try:
        sock = socket.socket(family, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol)
    except PermissionError:
        raise HasysError("ping needs root or CAP_NET_RAW") from None
    identifier = secrets.randbelow(0xFFFF) + 1
    with sock:
        for sequence in range(MAX_ATTEMPTS):
            sent_at = time.monotonic()
            try:
                sock.sendto(build_echo_request(_ECHO_REQUEST_TYPE[version], identifier, sequence), (address, 0))
            except OSError:
                await anyio.sleep(RETRY_SECONDS)  # no route now: perhaps in a moment
                continue
            with anyio.move_on_after(RETRY_SECONDS):
                await _wait_for_reply(sock, version, identifier, address)
                return time.monotonic() - sent_at
    return None


async def _wait_for_reply(sock: socket.socket, version: int, identifier: int, address: str) -> None:
    """Wait for the answer to any of our requests."""
    while True:
        await anyio.wait_readable(sock)
        try:
            data, sender = sock.recvfrom(2048)
        except OSError:
            continue
        if sender[0].partition("%")[0] == address and is_echo_reply(data, version, identifier):
            return


def is_echo_reply(data: bytes, version: int, identifier: int) -> bool:
    """Is this packet, which for IPv4 begins with its IP header, an echo reply to a request of ours?"""
    if version == 4 and data:
        data = data[(data[0] & 0x0F) * 4 :]
    return len(data) >= 8 and data[0] == _ECHO_REPLY_TYPE[version] and struct.unpack("!H", data[4:6])[0] == identifier
