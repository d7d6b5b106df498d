"""Check that a TCP port accepts connections and sends the expected response."""

import contextlib
import os
import time
from collections.abc import Sequence

import anyio
from anyio.abc import SocketAttribute

from hasys.model.coded_messages import msg
from hasys.monitors.base import Check, CheckResult, HostResolver, ResolutionError
from hasys.monitors.tcp_self_connect_detection import reject_self_connection
from hasys.v1 import monitors_pb2 as mpb

MAX_RESPONSE_BYTES = 64 * 1024
"""How much of a response is searched for the expected text."""


NEXT_ADDRESS_SECONDS = 0.5
"""How long to wait for one address before trying the host's next address."""
LOOPBACK_SOURCE_SECONDS = 0.2
"""How long to wait for a connection from the loopback address, which gets no reply if the port is forwarded."""


class TcpCheck(Check):
    """Connects to a port, optionally sends a request, and optionally waits for an expected text."""

    def __init__(self, spec: mpb.TcpMonitor, resolver: HostResolver, *, is_local: bool = False) -> None:
        """Create the check. ``is_local`` means that the host is an address of this node."""
        self._is_local = is_local
        self._spec = spec
        self._resolver = resolver

    async def run(self) -> CheckResult:
        target = msg("check.tcp_target", t"{self._resolver.host} port {self._spec.port}")
        try:
            addresses = await self._resolver.resolve()
        except ResolutionError as e:
            return e.result
        started_at = time.monotonic()
        try:
            stream = await _open_stream(addresses, self._spec.port, is_local=self._is_local)
        except OSError as e:
            return CheckResult(msg("check.connection_failed", t"cannot connect to {target}"), _describe_error(e))
        async with stream:
            if self._spec.send:
                await stream.send(self._spec.send.encode())
            is_expected = not self._spec.expect or await self._receive_expected(stream)
        elapsed_ms = (time.monotonic() - started_at) * 1000
        return CheckResult(
            "" if is_expected else msg("check.unexpected_response", t"{target} did not send the expected response"),
            f"{elapsed_ms:.0f} ms",
            elapsed_ms,
            "ms",
        )

    async def _receive_expected(self, stream: anyio.abc.SocketStream) -> bool:
        """Read until the expected text arrives or the response ends, and return whether the text arrived."""
        expected, received = self._spec.expect.encode(), b""
        while len(received) < MAX_RESPONSE_BYTES:
            try:
                received += await stream.receive(4096)
            except anyio.EndOfStream, anyio.BrokenResourceError:
                break
            if expected in received:
                return True
        return False


async def _open_stream(addresses: Sequence[str], port: int, *, is_local: bool) -> anyio.abc.SocketStream:
    """Connect to a listener on ``port``, rejecting a self-connection. Raises ``OSError``."""
    stream = await _connect_from_loopback(addresses[0], port) if is_local else None
    stream = stream or await _connect_first_reachable(addresses, port)
    try:
        reject_self_connection(stream.extra_attributes[SocketAttribute.raw_socket]())
    except OSError:
        await stream.aclose()
        raise
    return stream


async def _connect_from_loopback(address: str, port: int) -> anyio.abc.SocketStream | None:
    """Connect to an address of this node from the loopback address, or return None if that fails.

    The default source is the address that the real clients on this node use too. MariaDB would block it for too many
    aborted connections, and a mail server would delay its greeting while the DNS lookup of that address is slow.
    """
    with anyio.move_on_after(LOOPBACK_SOURCE_SECONDS), contextlib.suppress(OSError):
        return await anyio.connect_tcp(address, port, local_host="::1" if ":" in address else "127.0.0.1")
    return None


async def _connect_first_reachable(addresses: Sequence[str], port: int) -> anyio.abc.SocketStream:
    """Connect to the first address that accepts. If none does, raise the error of the last one."""
    for address in addresses[:-1]:
        with anyio.move_on_after(NEXT_ADDRESS_SECONDS), contextlib.suppress(OSError):
            return await anyio.connect_tcp(address, port)
    return await anyio.connect_tcp(addresses[-1], port)


def _describe_error(error: OSError) -> str:
    """Return the text of the kernel's error, which anyio wraps in an error of its own."""
    cause = error.__cause__ if isinstance(error.__cause__, OSError) else error
    return os.strerror(cause.errno) if cause.errno else str(cause)
