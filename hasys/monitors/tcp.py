"""A TCP port: does it take connections, and does it answer as expected?"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Sequence

import anyio
from anyio.abc import SocketAttribute

from hasys.monitors.names import HostResolver, ResolutionError
from hasys.monitors.port import Check, CheckResult
from hasys.monitors.selfmade import reject_self_connection
from hasys.v1 import monitors_pb2 as mpb

MAX_RESPONSE_BYTES = 64 * 1024
"""Most bytes of an answer that are looked at."""


NEXT_ADDRESS_SECONDS = 0.5
"""Seconds that an address gets before the next one of the same name is tried."""


class TcpCheck(Check):
    def __init__(self, spec: mpb.TcpMonitor, resolver: HostResolver) -> None:
        self._spec = spec
        self._resolver = resolver

    async def run(self) -> CheckResult:
        target = f"{self._resolver.host} port {self._spec.port}"
        try:
            addresses = await self._resolver.resolve()
        except ResolutionError as e:
            return e.result
        started_at = time.monotonic()
        try:
            stream = await _open_stream(addresses, self._spec.port)
        except OSError as e:
            return CheckResult(f"{target} takes no connection", _describe_error(e))
        async with stream:
            if self._spec.send:
                await stream.send(self._spec.send.encode())
            is_expected = not self._spec.expect or await self._receive_expected(stream)
        elapsed_ms = (time.monotonic() - started_at) * 1000
        return CheckResult(
            "" if is_expected else f"{target} does not answer as expected", f"{elapsed_ms:.0f} ms", elapsed_ms, "ms"
        )

    async def _receive_expected(self, stream: anyio.abc.SocketStream) -> bool:
        """Read until what is expected has come, or nothing more comes."""
        expected, received = self._spec.expect.encode(), b""
        while len(received) < MAX_RESPONSE_BYTES:
            try:
                received += await stream.receive(4096)
            except (anyio.EndOfStream, anyio.BrokenResourceError):
                break
            if expected in received:
                return True
        return False


async def _open_stream(addresses: Sequence[str], port: int) -> anyio.abc.SocketStream:
    """To whoever listens there. Raises ``OSError``."""
    stream = await _connect_any(addresses, port)
    try:
        reject_self_connection(stream.extra_attributes[SocketAttribute.raw_socket]())
    except OSError:
        await stream.aclose()
        raise
    return stream


async def _connect_any(addresses: Sequence[str], port: int) -> anyio.abc.SocketStream:
    """To the first address that answers. Raises what the last one said."""
    for address in addresses[:-1]:
        with anyio.move_on_after(NEXT_ADDRESS_SECONDS), contextlib.suppress(OSError):
            return await anyio.connect_tcp(address, port)
    return await anyio.connect_tcp(addresses[-1], port)


def _describe_error(error: OSError) -> str:
    """anyio puts what the kernel said behind its own error."""
    cause = error.__cause__ if isinstance(error.__cause__, OSError) else error
    return os.strerror(cause.errno) if cause.errno else str(cause)
