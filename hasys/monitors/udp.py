"""Check that a program listens on a UDP port. The only evidence that none does is an ICMP error from its host."""

import errno
import math
import socket
from contextlib import suppress

import anyio

from hasys.model.coded_messages import msg
from hasys.monitors.base import Check, CheckResult

REFUSAL_VALID_SECONDS = 1.5
"""How long a refusal remains valid. Linux sends at most one per second (``icmp_ratelimit``)."""


class UdpCheck(Check):
    """Checks that a program listens on a UDP port, by watching for an ICMP refusal of an empty datagram.

    It sends the datagram and then runs ``host_check``, so that any refusal arrives before that check's reply.
    """

    def __init__(self, address: str, port: int, host_check: Check) -> None:
        self._address, self._port, self._host_check = address, port, host_check
        self._refused_at = -math.inf

    async def run(self) -> CheckResult:
        family = socket.AF_INET6 if ":" in self._address else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sock:
            with suppress(OSError):  # the host check reports a missing route
                sock.connect((self._address, self._port))
                sock.send(b"")
            result = await self._host_check.run()
            if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == errno.ECONNREFUSED:
                self._refused_at = anyio.current_time()
        if result.ok and anyio.current_time() - self._refused_at < REFUSAL_VALID_SECONDS:
            return CheckResult(msg("check.udp_refused", t"{self._address} port {self._port} refuses datagrams"))
        return result
