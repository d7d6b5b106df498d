"""One server of a cluster, and a client's connection to it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import grpc
from google.protobuf.message import Message
from grpc_health.v1 import health_pb2

from hasys import cancelled
from hasys.api.client.auth import LEADER_HEALTH_SERVICE
from hasys.api.client.tls import CHANNEL_OPTIONS, TlsIdentity
from hasys.model.errors import HasysError, NoMajority, Unknown

CONNECT_TIMEOUT = 1.0
"""Seconds that one server may take to connect before it counts as down."""
RETIRE_GRACE_SECONDS = 30.0
"""Seconds that calls of a connection go on once our certificate was renewed; watches are then resumed anew."""
PENALTY_SECONDS = 2.0
"""Seconds during which a server that failed is asked after all others: it may be cut off while another one is not."""
LONG_KEEPALIVE_SECONDS = 4.0
"""Seconds between looks after the server for who stays connected for years, as a node's agent does to the store beside
it: each look wakes the threads of gRPC on both ends some twenty times."""
_OPTIONS = [*CHANNEL_OPTIONS, ("grpc.client_idle_timeout_ms", 10_000)]
"""A connection that nobody uses is closed: both ends would look after it for ever."""


@dataclass(slots=True)
class ServerConnection:
    """One server and our connection to it."""

    target: str
    identity: TlsIdentity
    channel: Any = None
    identity_version: int = 0
    """Number of the identity that the channel shows."""
    closing: set[asyncio.Task[None]] = field(default_factory=set)
    long_lived: bool = False
    timeout_scale: Callable[[], float] = lambda: 1.0
    """So many times the usual may it take to connect, and to answer a look."""
    penalized_until: float = 0.0
    """Until this time of the loop's clock others are asked first."""
    no_quorum_until: float = 0.0
    """Until then also others to which there is no connection yet: it answers, and has no leader to ask."""
    stubs: dict[str, Any] = field(default_factory=dict)

    def get_channel(self) -> Any:
        """The connection; a new one after a renewal of our certificate, while the old one ends what it began."""
        if self.identity_version != self.identity.version:
            self.retire()
        if self.channel is None:
            self.identity_version = self.identity.version
            options = _channel_options(self.long_lived, self.timeout_scale())
            self.channel = grpc.aio.secure_channel(self.target, self.identity.client_credentials(), options=options)
        return self.channel

    def retire(self) -> None:
        """Close the connection once it has ended what it began."""
        if self.channel is not None:
            task = asyncio.get_running_loop().create_task(self.channel.close(RETIRE_GRACE_SECONDS))
            self.closing.add(task)
            task.add_done_callback(self.closing.discard)
            self.channel = None
            self.stubs.clear()

    def is_ready(self) -> bool:
        """Connected? Starts to connect when idle."""
        return bool(self.get_channel().get_state(try_to_connect=True) is grpc.ChannelConnectivity.READY)

    async def connect(self) -> bool:
        """Wait until it is connected (True) or known to be down (False)."""
        channel = self.get_channel()
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT * self.timeout_scale()):
                while True:
                    state = channel.get_state(try_to_connect=True)
                    if state is grpc.ChannelConnectivity.READY:
                        return True
                    if state in (grpc.ChannelConnectivity.TRANSIENT_FAILURE, grpc.ChannelConnectivity.SHUTDOWN):
                        return False
                    await channel.wait_for_state_change(state)
        except TimeoutError:
            return False

    async def has_leader(self) -> bool:
        """Does it know a leader again, after it failed? One of an older version is given its time."""
        response_type, now = health_pb2.HealthCheckResponse, asyncio.get_running_loop().time()
        check = self.unary("/grpc.health.v1.Health/Check", response_type)
        try:
            response = await await_response(
                check(health_pb2.HealthCheckRequest(service=LEADER_HEALTH_SERVICE), timeout=CONNECT_TIMEOUT)
            )
        except grpc.aio.AioRpcError as e:
            return e.code() is grpc.StatusCode.NOT_FOUND and now >= self.penalized_until
        except Unknown:
            return False
        return bool(response.status == response_type.SERVING)

    def unary(self, path: str, response: type[Message]) -> Any:
        call = self.stubs.get(path)
        if call is None:
            call = self.get_channel().unary_unary(path, _serialize, response.FromString)
            self.stubs[path] = call
        return call

    def stream(self, path: str, response: type[Message]) -> Any:
        return self.get_channel().unary_stream(path, _serialize, response.FromString)

    def penalize(self, error: HasysError | None = None) -> None:
        """It failed: the next attempts begin with others."""
        self.penalized_until = asyncio.get_running_loop().time() + PENALTY_SECONDS
        if isinstance(error, NoMajority):
            self.no_quorum_until = self.penalized_until


def _channel_options(long_lived: bool, timeout_scale: float) -> list[tuple[str, int]]:
    options = dict(_OPTIONS) | ({"grpc.keepalive_time_ms": int(LONG_KEEPALIVE_SECONDS * 1000)} if long_lived else {})
    for name in ("grpc.http2.ping_timeout_ms", "grpc.min_reconnect_backoff_ms"):
        options[name] = int(options[name] * timeout_scale)
    return list(options.items())


async def await_response(call: Any) -> Any:
    """What a call of one answer brings. Raises ``Unknown`` when its connection was closed under it.

    A cancelled task must see the very ``CancelledError`` that was meant for it: anyio knows its time limits again by
    it. gRPC forwards another one (grpc/aio/_call.py: ``_invoke`` ends the call, and with it its own task), so that a
    limit around a call would end everything around the limit. Therefore the call is waited for from the side.
    """
    future = asyncio.ensure_future(call)
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        call.cancel()
        # If the call has just failed, asyncio would log its error as never retrieved.
        future.add_done_callback(lambda done: done.cancelled() or done.exception())
        if cancelled.is_task_cancelling():
            raise
        raise Unknown("the connection was closed before the answer") from None


def _serialize(message: Message) -> bytes:
    return message.SerializeToString()
