"""A client's connection to one server of a cluster."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import grpc
from google.protobuf.message import Message
from grpc_health.v1 import health_pb2

from hasys.api.client.caller_certificate_identity import LEADER_HEALTH_SERVICE
from hasys.api.client.context import Context
from hasys.api.client.tls import CHANNEL_OPTIONS, TlsIdentity
from hasys.api.client.tunnel import PROBE_INTERVAL_SECONDS, Tunnel
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NoMajority, Unknown
from hasys.util import cancellation

CONNECT_TIMEOUT = 1.0
"""The seconds that a server may take to accept a connection before it counts as down."""
RETIRE_GRACE_SECONDS = 30.0
"""How long calls may continue on an old connection after the certificate was renewed.

Watches then resume on a new one.
"""
PENALTY_SECONDS = 2.0
"""How long a server that failed is tried after all others. It may be partitioned while the others are not."""
LONG_KEEPALIVE_SECONDS = 4.0
"""The keep-alive interval of a long-lived connection, such as that of an agent to the store on its node.

Each ping wakes gRPC's threads about twenty times across both ends.
"""
_OPTIONS = [*CHANNEL_OPTIONS, ("grpc.client_idle_timeout_ms", 10_000)]
"""Idle connections are closed, because both ends would otherwise send keep-alives on them forever."""


@dataclass(slots=True)
class ServerConnection:
    """The connection to one server, and that server's recent failures."""

    target: str
    identity: TlsIdentity
    context: Context
    channel: Any = None
    identity_version: int = 0
    """The version of the TLS identity that the channel presents."""
    closing: set[asyncio.Task[None]] = field(default_factory=set)
    long_lived: bool = False
    timeout_scale: Callable[[], float] = lambda: 1.0
    """A function that returns the factor by which to stretch the connect and keep-alive timeouts."""
    penalized_until: float = 0.0
    """Until this time on the event loop's clock, other servers are tried first."""
    no_quorum_until: float = 0.0
    """Until this time, even servers that are not connected yet are tried first, because this one knows no leader."""
    stubs: dict[str, Any] = field(default_factory=dict)
    tunnel: Tunnel | None = None
    """The alternative to gRPC's TLS. A member's client has it from the first failure on."""
    has_failed: bool = False
    is_tunneled: bool = False
    """Whether the channel uses the tunnel."""

    def get_channel(self) -> Any:
        """Return the channel. If the certificate or the route changes, the old one finishes its calls."""
        tunnel = self.tunnel if self.tunnel is not None and self.tunnel.is_needed else None
        if self.identity_version != self.identity.version or self.is_tunneled != (tunnel is not None):
            self.retire()
        if self.channel is None:
            self.identity_version, self.is_tunneled = self.identity.version, tunnel is not None
            options = _channel_options(self.long_lived, self.timeout_scale())
            self.channel = (
                tunnel.open_channel(options)
                if tunnel is not None
                else grpc.aio.secure_channel(self.target, self.identity.client_credentials(), options=options)
            )
        return self.channel

    def retire(self) -> None:
        """Close the channel once its calls in progress have finished."""
        if self.channel is not None:
            task = asyncio.get_running_loop().create_task(self.channel.close(RETIRE_GRACE_SECONDS))
            self.closing.add(task)
            task.add_done_callback(self.closing.discard)
            self.channel = None
            self.stubs.clear()

    def close_tunnel(self) -> None:
        if self.tunnel is not None:
            self.tunnel.close()

    def is_ready(self) -> bool:
        """Return whether the channel is connected, and start to connect if it is idle."""
        state = self.get_channel().get_state(try_to_connect=True)
        if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
            self._probe_tunnel()
        return bool(state is grpc.ChannelConnectivity.READY)

    async def connect(self) -> bool:
        """Wait until the server is connected or known to be down, and return whether it is connected."""
        state = await wait_for_connection(self.get_channel(), CONNECT_TIMEOUT * self.timeout_scale())
        # The probe runs in the background, so that a dead server delays nobody. A wrong clock here leaves no choice.
        probe = self._probe_tunnel() if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE else None
        if probe is not None and not self.is_tunneled and self.identity.is_out_of_date():
            await asyncio.wait([probe])
            if not probe.cancelled():
                state = await wait_for_connection(self.get_channel(), CONNECT_TIMEOUT * self.timeout_scale())
        return state is grpc.ChannelConnectivity.READY

    def _probe_tunnel(self) -> asyncio.Task[None] | None:
        """Begin to find out whether a date is the reason why the channel fails. gRPC does not tell."""
        if not self.has_failed:
            self.has_failed, self.tunnel = True, Tunnel.to_server(self.identity, self.context, self.target)
        return self.tunnel.probe(PROBE_INTERVAL_SECONDS * self.timeout_scale()) if self.tunnel is not None else None

    async def has_leader(self) -> bool:
        """Return whether the server knows a leader again after a failure."""
        response_type = health_pb2.HealthCheckResponse
        check = self.unary("/grpc.health.v1.Health/Check", response_type)
        try:
            response = await await_response(
                check(health_pb2.HealthCheckRequest(service=LEADER_HEALTH_SERVICE), timeout=CONNECT_TIMEOUT)
            )
        except grpc.aio.AioRpcError, Unknown:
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
        """Record a failure, so that the next attempts start with other servers."""
        self.penalized_until = asyncio.get_running_loop().time() + PENALTY_SECONDS
        if isinstance(error, NoMajority):
            self.no_quorum_until = self.penalized_until


async def wait_for_connection(channel: grpc.aio.Channel, timeout: float) -> grpc.ChannelConnectivity:
    """Connect the channel, and return its state once it is ready or has failed, or after the timeout."""
    state = channel.get_state(try_to_connect=True)
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout):
            while state in (grpc.ChannelConnectivity.IDLE, grpc.ChannelConnectivity.CONNECTING):
                await channel.wait_for_state_change(state)
                state = channel.get_state(try_to_connect=True)
    return state


def _channel_options(long_lived: bool, timeout_scale: float) -> list[tuple[str, int]]:
    options = dict(_OPTIONS) | ({"grpc.keepalive_time_ms": int(LONG_KEEPALIVE_SECONDS * 1000)} if long_lived else {})
    for name in ("grpc.http2.ping_timeout_ms", "grpc.min_reconnect_backoff_ms"):
        options[name] = int(options[name] * timeout_scale)
    return list(options.items())


async def await_response(call: Any) -> Any:
    """Return the response of a unary call. Raise ``Unknown`` if the connection is closed during the call.

    A cancelled task must see the original ``CancelledError``, because anyio recognizes its own timeouts by that
    instance. gRPC raises a different one (in grpc/aio/_call.py, ``_invoke`` cancels the call and with it its own task),
    so a timeout around a call would also cancel the code around the timeout. The call is therefore awaited through a
    shielded future.
    """
    future = asyncio.ensure_future(call)
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        call.cancel()
        # If the call has just failed, asyncio would log its error as never retrieved.
        future.add_done_callback(lambda done: done.cancelled() or done.exception())
        if cancellation.is_task_cancelling():
            raise
        raise Unknown(
            msg("api_client.closed_before_response", "the connection was closed before a response arrived")
        ) from None


def _serialize(message: Message) -> bytes:
    return message.SerializeToString()
