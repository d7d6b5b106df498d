"""Server selection and retries for RPCs. The leader, or the node's own server, is preferred."""

import asyncio
import os
import secrets
from collections.abc import AsyncGenerator, Callable, Sequence
from dataclasses import replace
from typing import Any, Self
from urllib.parse import quote

import grpc
from google.protobuf.message import Message

from hasys.api.client.caller_certificate_identity import REQUEST_ID_KEY
from hasys.api.client.connection import CONNECT_TIMEOUT, ServerConnection, await_response
from hasys.api.client.context import Context
from hasys.api.client.impersonation import REQUESTER_KEY, REQUESTER_VARIABLE
from hasys.api.client.retry import UNREACHABLE_TIMEOUT, Backoff, FirstResponseDeadline
from hasys.api.client.tls import MAX_MESSAGE_BYTES, TlsIdentity
from hasys.api.schema.errors import Relist, TooLarge, from_status
from hasys.api.schema.prose_fields import clear_codes_if_too_large
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, NoMajority, NotFound, Refused, TimedOut, Unavailable, Unknown, Unreached
from hasys.util import cancellation

CONNECT_STAGGER_SECONDS = 0.15
"""The delay before the client also tries the next server while an earlier one has not connected."""
QUORUM_SEARCH_SECONDS = 1.2
"""How long the client tries other servers after one reports no quorum. That server may merely be partitioned."""
LEADER_POLL_SECONDS = 1.0
"""The interval at which the client looks for a server with quorum while it streams from one without."""
LOCAL_POLL_SECONDS = 0.1
"""The interval at which the client checks whether the local server is back while another one serves a stream."""
LEADER_KEY = "hasys-leader"
"""The trailing metadata key for the leader's addresses, as comma-separated ``IP:PORT``.

Clients use it to skip the hop.
"""
_RETRYABLE_CODES = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNKNOWN, grpc.StatusCode.CANCELLED)
"""The status codes after which a retry may succeed.

Only an UNAVAILABLE that says so guarantees that the request was not applied.
"""


Metadata = tuple[tuple[str, str], ...]


class ServerPool:
    """The servers of a cluster, presented as one highly available endpoint."""

    __slots__ = ("__dict__", "__weakref__", "_borrows", "metadata")  # see with_metadata

    def __init__(self, context: Context, *, lasting: bool = False) -> None:
        """Create the pool. Set ``lasting`` for a client that stays connected for as long as the node runs.

        Such a client notices a frozen server only after :data:`hasys.api.client.connection.LONG_KEEPALIVE_SECONDS`.
        """
        requester = os.environ.get(REQUESTER_VARIABLE, "")
        self.metadata: Metadata = ((REQUESTER_KEY, quote(requester, errors="replace")),) if requester else ()
        """The metadata that is sent with every call."""
        self._borrows = False
        self.context = context
        self._lasting = lasting
        self._identity = TlsIdentity(context.ca, context.certificate, context.key)
        self.servers = [self._create_server_connection(target) for target in context.servers]
        self._by_target = {server.target: server for server in self.servers}
        self.preferred = self.servers[0]
        self.closed = False
        self.spread = 0.0
        """The longest pause between attempts, in seconds. It keeps many agents from overwhelming a new leader."""
        self._closing: set[asyncio.Task[None]] = set()
        """The tasks that close connections to servers that are no longer used."""

    def _create_server_connection(self, target: str) -> ServerConnection:
        return ServerConnection(
            target, self._identity, self.context, long_lived=self._lasting, timeout_scale=self._timeout_scale
        )

    def _timeout_scale(self) -> float:
        """Return the factor by which connection timeouts are extended when many clients share the servers.

        When a thousand clients arrive at once, giving up on a server that is merely busy adds to its load.
        """
        return max(1.0, self.spread / 2)

    def with_metadata(self, metadata: Metadata) -> Self:
        """Return a client that sends other metadata but shares this one's connections and server state."""
        other = object.__new__(type(self))
        other.__dict__, other.metadata, other._borrows = self.__dict__, metadata, True
        return other

    async def close(self) -> None:
        """Close all connections. A watch that is still being read ends as if it had been cancelled."""
        if self._borrows:  # the connections belong to the original client
            return
        self.closed = True
        for server in self.servers:
            self._closing |= server.closing
        for task in self._closing:
            task.cancel()
        await asyncio.gather(*self._closing, return_exceptions=True)
        for server in self.servers:
            if server.channel is not None:
                await server.channel.close(None)
                server.channel = None
            server.close_tunnel()

    def set_servers(self, targets: Sequence[str]) -> None:
        """Replace the list of servers, in order of preference. Calls in progress on a removed server finish there."""
        dropped = [server for target, server in self._by_target.items() if target not in targets]
        self.servers = [self._by_target.get(target) or self._create_server_connection(target) for target in targets]
        self._by_target = {server.target: server for server in self.servers}
        if self.preferred not in self.servers or not self.context.follow_leader:
            self.preferred = self.servers[0]
        self.context = replace(self.context, servers=tuple(targets))
        for server in dropped:
            server.retire()
            server.close_tunnel()
            self._closing |= server.closing

    async def call[ResponseT: Message](
        self,
        path: str,
        request: Message,
        response: type[ResponseT],
        timeout: float,
        *,
        changes: bool = False,
        absent: Callable[[], ResponseT] | None = None,
        best: Callable[[ResponseT], bool] | None = None,
    ) -> ResponseT:
        """Make a unary RPC, retrying until the deadline while servers are unavailable.

        A request that ``changes`` something carries an ID, by which servers recognize a repeat. ``absent`` supplies the
        response for a deletion that finds nothing after an earlier attempt's response was lost. A refusal after a lost
        response does not prove that nothing changed, so it is raised as ``TimedOut``. A response that fails the
        ``best`` test is returned only if no other server gives a better one.
        """
        _check_request_size(request)
        metadata = (*self.metadata, (REQUEST_ID_KEY, secrets.token_hex(12))) if changes else self.metadata
        loop = asyncio.get_running_loop()
        started = loop.time()
        deadline = started + timeout
        fallback: ResponseT | None = None
        last_error: HasysError | None = None
        maybe_applied, backoff = False, Backoff(lambda: self.spread)
        while (remaining := deadline - loop.time()) > 0:
            try:
                server = await self.find()
                call = server.unary(path, response)(
                    request, timeout=max(0.001, min(remaining, deadline - loop.time())), metadata=metadata
                )
                result: ResponseT = await await_response(call)
                if best is None or best(result) or loop.time() - started >= QUORUM_SEARCH_SECONDS:
                    if self.context.follow_leader:
                        await self._learn_leader(call)
                    return result
                fallback = result
                server.penalize(NoMajority())
            except grpc.aio.AioRpcError as e:
                error = from_status(e)
                if e.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                    server.penalize()  # it may be frozen while others work
                    detail = concat(" (", str(last_error), ")") if last_error is not None else ""
                    raise TimedOut(
                        msg(
                            "api_client.deadline_exceeded",
                            "no response within {seconds:g} s; the request may still be applied",
                            seconds=timeout,
                        )
                        + detail
                    ) from None
                if isinstance(error, NotFound) and maybe_applied and absent is not None:
                    return absent()
                if e.code() not in _RETRYABLE_CODES:
                    if maybe_applied and changes and isinstance(error, Refused):
                        detail = msg(
                            "api_client.retry_refused",
                            t"an earlier attempt may have been applied, but its response was lost; the "
                            t"retry failed: {error}",
                        )
                        raise TimedOut(detail) from None
                    raise error from None
                maybe_applied = maybe_applied or isinstance(error, Unknown)
                last_error = error
                server.penalize(error)
                if isinstance(error, NoMajority) and loop.time() - started >= QUORUM_SEARCH_SECONDS:
                    break
            except Unknown as e:
                if self.closed:
                    raise
                maybe_applied, last_error = True, e
            except Unavailable as e:
                last_error = e
                if (
                    self.context.patience is not None
                    and not maybe_applied
                    and loop.time() - started >= UNREACHABLE_TIMEOUT
                ):
                    break
            await backoff.sleep(at_most=deadline - loop.time())
        if fallback is not None:
            return fallback
        if maybe_applied:
            waited = min(timeout, loop.time() - started)
            raise TimedOut(
                msg(
                    "api_client.outcome_unknown",
                    "no response within {seconds:.1f} s; the request may have been applied: {error}",
                    seconds=waited,
                    error=last_error,
                )
            )
        raise (
            last_error
            if last_error is not None
            else TimedOut(msg("api_client.timed_out", "no server responded within {seconds:g} s", seconds=timeout))
        )

    async def stream[ResponseT: Message](
        self, path: str, request: Message, response: type[ResponseT]
    ) -> AsyncGenerator[ResponseT]:
        """Yield the responses of one stream from one server. The stream is not resumed if the connection breaks."""
        server = await self.find()
        call = server.stream(path, response)(request, metadata=self.metadata)
        try:
            async for message in call:
                yield message
        except grpc.aio.AioRpcError as e:
            raise from_status(e) from None
        except asyncio.CancelledError:
            if cancellation.is_task_cancelling():
                raise
            raise Unknown(
                msg("api_client.stream_closed", "the connection was closed before the stream ended")
            ) from None
        finally:
            call.cancel()

    async def follow[ResponseT: Message](
        self,
        path: str,
        request: Callable[[], Message],
        response: type[ResponseT],
        relist: Callable[[], None],
        best: Callable[[ResponseT], bool] = lambda _: True,
        quiet: float | None = None,
        on_open: Callable[[bool], None] = lambda _: None,
    ) -> AsyncGenerator[ResponseT]:
        """Yield the responses of an endless stream, reopening it whenever it breaks.

        ``relist`` is called when the next request must ask for the full state. If a response fails the ``best`` test,
        the client switches to a server that knows a leader. If a server sends nothing for ``quiet`` seconds, the client
        switches to any other server. ``on_open`` learns whether a server substitutes for this node's own.

        Raise errors that a retry cannot fix. Raise ``Unavailable`` if the first response does not arrive within
        ``Context.patience``.
        """
        backoff, first_response = Backoff(lambda: self.spread), FirstResponseDeadline(self.context.patience)
        while True:
            try:
                server, responded = await self.find(), False
                call = server.stream(path, response)(request(), metadata=self.metadata)
                local_watch, leader_watch = self._switch_to_local_when_available(server, call), None
                on_open(local_watch is not None)
                idle_timer = _start_idle_timer(server, call, quiet)
                try:
                    async for message in call:
                        if idle_timer is not None:
                            idle_timer.cancel()  # exclude the consumer's processing time
                        backoff.reset()
                        responded = True
                        first_response.on_response()
                        if leader_watch is None and not best(message):
                            leader_watch = asyncio.ensure_future(self._switch_to_server_with_quorum(server, call))
                        yield message
                        idle_timer = _start_idle_timer(server, call, quiet)
                except grpc.aio.AioRpcError as e:
                    error = from_status(e)
                    if not responded:
                        server.penalize(error)
                    raise error from None
                except asyncio.CancelledError:
                    if cancellation.is_task_cancelling() or self.closed:
                        raise
                    continue  # the local server is back, or the connection was retired
                finally:
                    for pending in (local_watch, leader_watch, idle_timer, call):
                        if pending is not None:
                            pending.cancel()
            except Relist:
                relist()
                continue
            except (Unavailable, Unknown) as e:
                first_response.raise_if_expired(e)
            await backoff.sleep()

    async def _learn_leader(self, call: Any) -> None:
        """Prefer the leader that the call's trailing metadata names, if it is a known server."""
        pairs: Any = await call.trailing_metadata() or ()
        for key, value in pairs:
            if key != LEADER_KEY:
                continue
            for target in value.split(","):
                if target in self._by_target:
                    self.preferred = self._by_target[target]
                    return

    def _switch_to_local_when_available(self, server: ServerConnection, call: Any) -> asyncio.Task[None] | None:
        """Start a task that cancels a stream from ``server`` as soon as this node's own server is available again.

        The local server is the first to notice the loss of a network or of the leader. Return None if there is no
        server to go back to.
        """
        if self.context.follow_leader or server is self.preferred:
            return None

        async def cancel_when_ready() -> None:
            # there is no event to wait for
            while not (self.preferred.is_ready() and await self.preferred.has_leader()):  # noqa: ASYNC110
                await asyncio.sleep(LOCAL_POLL_SECONDS)
            self.preferred.penalized_until = 0.0
            call.cancel()

        return asyncio.ensure_future(cancel_when_ready())

    async def _switch_to_server_with_quorum(self, server: ServerConnection, call: Any) -> None:
        """Cancel a stream from a server without quorum as soon as another server knows a leader."""
        while True:
            await asyncio.sleep(LEADER_POLL_SECONDS)
            for other in self.servers:
                if other is not server and other.is_ready() and await other.has_leader():
                    other.penalized_until = other.no_quorum_until = 0.0
                    self.preferred = other if self.context.follow_leader else self.preferred
                    server.penalize(NoMajority())
                    call.cancel()
                    return

    def order(self, now: float) -> Sequence[ServerConnection]:
        """Return the servers in the order to try: the preferred one first, and those that failed most recently last."""
        order = [self.preferred, *(server for server in self.servers if server is not self.preferred)]
        return sorted(order, key=lambda server: max(server.penalized_until, now))

    async def find(self) -> ServerConnection:
        """Return a connected server, or raise ``Unavailable`` if none responds.

        Use the preferred server if it is connected. Otherwise, start staggered connection attempts and take the first
        that succeeds.
        """
        now = asyncio.get_running_loop().time()
        self._identity.reload()
        order = self.order(now)
        for server in order:
            eligible = server is order[0] or (server.channel is not None and server.no_quorum_until <= now)
            if eligible and server.is_ready():
                return server
        connecting: dict[asyncio.Task[bool], ServerConnection] = {}
        untried = list(order)
        try:
            while untried or connecting:
                if untried:
                    server = untried.pop(0)
                    connecting[asyncio.ensure_future(server.connect())] = server
                done, _ = await asyncio.wait(
                    connecting,
                    timeout=self._timeout_scale() * (CONNECT_STAGGER_SECONDS if untried else CONNECT_TIMEOUT),
                    return_when=asyncio.FIRST_COMPLETED,
                )
                for task in done:
                    server = connecting.pop(task)
                    if task.result():
                        if self.context.follow_leader:
                            self.preferred = server
                        return server
        finally:
            for task in connecting:
                task.cancel()
        raise Unreached(
            msg(
                "api_client.unreachable", "no server is reachable: tried {names}", names=", ".join(self.context.servers)
            )
        )


def _start_idle_timer(server: ServerConnection, call: Any, timeout: float | None) -> asyncio.TimerHandle | None:
    """Cancel the call after ``timeout`` seconds, because a stream can stall on a live connection."""

    def on_timeout() -> None:
        server.penalize()
        call.cancel()

    return None if timeout is None else asyncio.get_running_loop().call_later(timeout, on_timeout)


def _check_request_size(request: Message) -> None:
    """Raise ``TooLarge`` if no server would accept the request. gRPC's own message for this case is unhelpful.

    The codes of messages are optional, so they are first removed from a request that is too large.
    """
    clear_codes_if_too_large(request, MAX_MESSAGE_BYTES)
    if (size := request.ByteSize()) > MAX_MESSAGE_BYTES:
        limit = MAX_MESSAGE_BYTES >> 20
        raise TooLarge(
            msg(
                "api_client.request_too_large",
                "the request is too large ({size:.1f} MiB, at most {limit} MiB): split it",
                size=size / 2**20,
                limit=limit,
            )
        )
