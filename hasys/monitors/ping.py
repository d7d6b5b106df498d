"""Check that other hosts, or this node's default gateways, answer ICMP echo requests."""

import ipaddress
import secrets
import socket
import struct
import time

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.icmp import build_echo_request
from hasys.monitors import default_gateways
from hasys.monitors.base import Check, CheckResult, combine_errors
from hasys.v1 import monitors_pb2 as mpb

MAX_ATTEMPTS = 3
"""The number of echo requests per check. One lost datagram says nothing about a host."""
RETRY_SECONDS = 0.3
"""The time between two requests."""
_ECHO_REQUEST_TYPE, _ECHO_REPLY_TYPE = {4: 8, 6: 128}, {4: 0, 6: 129}


class PingCheck(Check):
    """Pings all addresses concurrently and reports the longest round-trip time."""

    def __init__(self, spec: mpb.PingMonitor) -> None:
        self._spec = spec

    async def run(self) -> CheckResult:
        addresses = [str(ipaddress.ip_address(text)) for text in self._spec.addresses]
        if self._spec.gateway:
            gateways = {
                a for per_interface in default_gateways.read_gateways().values() for a in per_interface if ":" not in a
            }
            if not gateways:
                return CheckResult(msg("check.no_default_gateway", "this node has no default gateway"))
            addresses += sorted(gateways)
        round_trips: dict[str, float] = {}

        async def measure(address: str) -> None:
            round_trip = await ping(address)
            if round_trip is not None:
                round_trips[address] = round_trip

        # Each ping ends after MAX_ATTEMPTS, so the result can name the addresses that did not answer.
        async with anyio.create_task_group() as tasks:
            for address in addresses:
                tasks.start_soon(measure, address)
        result = combine_errors(
            self._spec.need,
            {
                a: "" if a in round_trips else msg("check.no_response", "{target} does not respond", target=a)
                for a in addresses
            },
        )
        slowest = max(round_trips.values(), default=None)
        return CheckResult(result.error, value=None if slowest is None else slowest * 1000, unit="ms")


async def ping(address: str) -> float | None:
    """Return the round-trip time in seconds, or None if :data:`MAX_ATTEMPTS` requests got no reply.

    Raises ``HasysError`` if the process may not open a raw socket.
    """
    version = ipaddress.ip_address(address).version
    family = socket.AF_INET if version == 4 else socket.AF_INET6
    protocol = socket.IPPROTO_ICMP if version == 4 else socket.IPPROTO_ICMPV6
    try:
        sock = socket.socket(family, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol)
    except PermissionError:
        raise HasysError(msg("check.ping_not_permitted", "ping requires root or CAP_NET_RAW")) from None
    identifier = secrets.randbelow(0xFFFF) + 1
    with sock:
        for sequence in range(MAX_ATTEMPTS):
            sent_at = time.monotonic()
            try:
                sock.sendto(build_echo_request(_ECHO_REQUEST_TYPE[version], identifier, sequence), (address, 0))
            except OSError:
                await anyio.sleep(RETRY_SECONDS)  # no route; one may appear shortly
                continue
            with anyio.move_on_after(RETRY_SECONDS):
                await _wait_for_reply(sock, version, identifier, address)
                return time.monotonic() - sent_at
    return None


async def _wait_for_reply(sock: socket.socket, version: int, identifier: int, address: str) -> None:
    """Wait for a reply to any of the requests that carry ``identifier``."""
    while True:
        await anyio.wait_readable(sock)
        try:
            data, sender = sock.recvfrom(2048)
        except OSError:
            continue
        if sender[0].partition("%")[0] == address and is_echo_reply(data, version, identifier):
            return


def is_echo_reply(data: bytes, version: int, identifier: int) -> bool:
    """Return whether a packet is an echo reply with ``identifier``. An IPv4 packet starts with its IP header."""
    if version == 4 and data:
        data = data[(data[0] & 0x0F) * 4 :]
    return len(data) >= 8 and data[0] == _ECHO_REPLY_TYPE[version] and struct.unpack("!H", data[4:6])[0] == identifier
