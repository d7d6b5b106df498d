"""Finds a server that answers, prefers the leader (or the node's own server), and repeats what may be repeated."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncGenerator, Callable, Sequence
from dataclasses import replace
from typing import Any, Self, TypeVar

import grpc
from google.protobuf.message import Message

from hasys import cancelled
from hasys.api.client.auth import REQUEST_ID_KEY
from hasys.api.client.connection import CONNECT_TIMEOUT, ServerConnection, await_response
from hasys.api.client.context import Context
from hasys.api.client.repeating import UNREACHABLE_TIMEOUT, Backoff, FirstResponseDeadline
from hasys.api.client.tls import MAX_MESSAGE_BYTES, TlsIdentity
from hasys.api.schema.errors import Older, Relist, TooLarge, from_status
from hasys.model.errors import HasysError, NoMajority, NotFound, Refused, TimedOut, Unavailable, Unknown, Unreached

CONNECT_STAGGER_SECONDS = 0.15
"""Seconds after which the next server is tried beside one that has not answered."""
QUORUM_SEARCH_SECONDS = 1.2
"""Seconds during which others are asked when a server says that there is no majority: it may only be cut off itself."""
LEADER_POLL_SECONDS = 1.0
"""Seconds between two looks for a server with a majority, while a stream comes from one without."""
LOCAL_POLL_SECONDS = 0.1
"""Seconds between two looks whether the own node's server serves again, while a stream is served elsewhere."""
LEADER_KEY = "hasys-leader"
_RETRYABLE_CODES = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNKNOWN, grpc.StatusCode.CANCELLED)
"""Answers after which another attempt may succeed; all but a sure UNAVAILABLE leave open whether it was done."""

ResponseT = TypeVar("ResponseT", bound=Message)


Metadata = tuple[tuple[str, str], ...]


class ServerPool:
    """Of a cluster, as one that always answers."""

    __slots__ = ("__dict__", "__weakref__", "_borrows", "metadata")  # see with_metadata

    def __init__(self, context: Context, *, lasting: bool = False) -> None:
        """``lasting``: connected for as long as the node runs; a frozen server is noticed after
        :data:`hasys.api.client.connection.LONG_KEEPALIVE_SECONDS`."""
        self.metadata: Metadata = ()
        """Of every call."""
        self._borrows = False
        self.context = context
        self._lasting = lasting
        self._identity = TlsIdentity(context.ca, context.certificate, context.key)
        self.servers = [self._new_server(target) for target in context.servers]
        self._by_target = {server.target: server for server in self.servers}
        self.preferred = self.servers[0]
        self.closed = False
        self.spread = 0.0
        """Seconds that a pause between attempts may take: else many agents keep a new leader from its work."""
        self._closing: set[asyncio.Task[None]] = set()
        """Connections to servers that are asked no more."""

    def _new_server(self, target: str) -> ServerConnection:
        return ServerConnection(target, self._identity, long_lived=self._lasting, timeout_scale=self._timeout_scale)

    def _timeout_scale(self) -> float:
        """Where a thousand come at once, who gives up on a server that is only busy makes it busier."""
        return max(1.0, self.spread / 2)

    def with_metadata(self, metadata: Metadata) -> Self:
        """Another one that differs in nothing else: connections, and what is learned of the servers, are shared."""
        other = object.__new__(type(self))
        other.__dict__, other.metadata, other._borrows = self.__dict__, metadata, True
        return other

    async def close(self) -> None:
        """Close every connection. A watch that somebody reads meanwhile ends as if it were cancelled."""
        if self._borrows:  # they are those of the one that this one was made of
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

    def set_servers(self, targets: Sequence[str]) -> None:
        """Ask these from now on, in this order. Calls that others still work on end there."""
        dropped = [server for target, server in self._by_target.items() if target not in targets]
        self.servers = [self._by_target.get(target) or self._new_server(target) for target in targets]
        self._by_target = {server.target: server for server in self.servers}
        if self.preferred not in self.servers or not self.context.follow_leader:
            self.preferred = self.servers[0]
        self.context = replace(self.context, servers=tuple(targets))
        for server in dropped:
            server.retire()
            self._closing |= server.closing

    async def call(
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
        """One unary RPC, repeated until the deadline while servers are unavailable. One that ``changes`` something has
        a number, by which servers know that they have done it already; ``absent`` answers for a deletion whose first
        attempt was lost. A refusal after a lost attempt does not tell that nothing changed: raises ``TimedOut`` then.
        An answer that is not ``best`` is taken only when no other server has a better one."""
        _check_size(request)
        metadata = (*self.metadata, (REQUEST_ID_KEY, secrets.token_hex(12))) if changes else self.metadata
        loop = asyncio.get_running_loop()
        started = loop.time()
        deadline = started + timeout
        fallback: ResponseT | None = None
        last_error: HasysError | None = None
        maybe_applied, backoff, older_servers = False, Backoff(lambda: self.spread), set[str]()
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
                    server.penalize()  # it may be frozen while another one is not
                    detail = f" ({last_error})" if last_error is not None else ""
                    raise TimedOut(f"no answer within {timeout:g} s; the request may still be done{detail}") from None
                if isinstance(error, NotFound) and maybe_applied and absent is not None:
                    return absent()
                if e.code() not in _RETRYABLE_CODES and not self._can_try_newer_server(error, server, older_servers):
                    if maybe_applied and changes and isinstance(error, Refused):
                        detail = f"an earlier attempt may have been done: its answer was lost; sent again: {error}"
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
            raise TimedOut(f"no answer within {waited:.1f} s; the request may have been done: {last_error}")
        raise last_error if last_error is not None else TimedOut(f"no server answered within {timeout:g} s")

    async def stream(self, path: str, request: Message, response: type[ResponseT]) -> AsyncGenerator[ResponseT, None]:
        """The answers of one stream, from one server. Not resumed when the connection breaks."""
        server = await self.find()
        call = server.stream(path, response)(request, metadata=self.metadata)
        try:
            async for message in call:
                yield message
        except grpc.aio.AioRpcError as e:
            raise from_status(e) from None
        except asyncio.CancelledError:
            if cancelled.is_task_cancelling():
                raise
            raise Unknown("the connection was closed before the end") from None
        finally:
            call.cancel()

    async def follow(
        self,
        path: str,
        request: Callable[[], Message],
        response: type[ResponseT],
        relist: Callable[[], None],
        best: Callable[[ResponseT], bool] = lambda _: True,
        quiet: float | None = None,
    ) -> AsyncGenerator[ResponseT, None]:
        """The answers of a stream without an end, asked for anew whenever it breaks; ``relist`` is called when the next
        request must ask for everything. Raises what repeating cannot mend, and ``Unavailable`` when even the first
        answer does not come within the context's patience. A server whose answers are not ``best`` is left for one that
        knows a leader, and one that says nothing for ``quiet`` seconds for any other."""
        backoff, first_response, older_servers = (
            Backoff(lambda: self.spread),
            FirstResponseDeadline(self.context.patience),
            set[str](),
        )
        while True:
            try:
                server, responded = await self.find(), False
                call = server.stream(path, response)(request(), metadata=self.metadata)
                local_watch, leader_watch = self._watch_local_server(server, call), None
                idle_timer = _start_idle_timer(server, call, quiet)
                try:
                    async for message in call:
                        if idle_timer is not None:
                            idle_timer.cancel()  # the time that the reader takes does not count
                        backoff.reset()
                        responded = True
                        first_response.on_response()
                        if leader_watch is None and not best(message):
                            leader_watch = asyncio.ensure_future(self._switch_to_quorum(server, call))
                        yield message
                        idle_timer = _start_idle_timer(server, call, quiet)
                except grpc.aio.AioRpcError as e:
                    error = from_status(e)
                    if not responded:
                        server.penalize(error)
                    if self._can_try_newer_server(error, server, older_servers):
                        raise Unavailable(str(error)) from None
                    raise error from None
                except asyncio.CancelledError:
                    if cancelled.is_task_cancelling() or self.closed:
                        raise
                    continue  # our own server serves again, or the connection was retired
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

    def _can_try_newer_server(self, error: HasysError, server: ServerConnection, older_servers: set[str]) -> bool:
        """Did ``server`` refuse a caller whom only later versions know, and is there one that did not do so yet?"""
        if isinstance(error, Older):
            older_servers.add(server.target)
        return isinstance(error, Older) and not older_servers.issuperset(other.target for other in self.servers)

    async def _learn_leader(self, call: Any) -> None:
        pairs: Any = await call.trailing_metadata() or ()
        for key, value in pairs:
            if key != LEADER_KEY:
                continue
            for target in value.split(","):
                if target in self._by_target:
                    self.preferred = self._by_target[target]
                    return

    def _watch_local_server(self, server: ServerConnection, call: Any) -> asyncio.Task[None] | None:
        """Ends a stream that ``server`` serves as soon as our own node's server serves again: that one notices first
        when a network or the leader is lost. None when there is nothing to go back to."""
        if self.context.follow_leader or server is self.preferred:
            return None

        async def cancel_when_ready() -> None:
            while not (self.preferred.is_ready() and await self.preferred.has_leader()):  # noqa: ASYNC110  (no event)
                await asyncio.sleep(LOCAL_POLL_SECONDS)
            self.preferred.penalized_until = 0.0
            call.cancel()

        return asyncio.ensure_future(cancel_when_ready())

    async def _switch_to_quorum(self, server: ServerConnection, call: Any) -> None:
        """Ends a stream of a server that has no majority, as soon as another one has."""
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
        """Whom to ask first: the preferred one; last those that failed, and of these whoever did so last."""
        order = [self.preferred, *(server for server in self.servers if server is not self.preferred)]
        return sorted(order, key=lambda server: max(server.penalized_until, now))

    async def find(self) -> ServerConnection:
        """A connected server: the preferred one if it is; else whichever answers first, begun one after the other.
        Raises ``Unavailable`` when none does."""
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
        raise Unreached(f"no server reached: tried {', '.join(self.context.servers)}")


def _start_idle_timer(server: ServerConnection, call: Any, timeout: float | None) -> asyncio.TimerHandle | None:
    """A connection that lives does not prove that its stream does."""

    def on_timeout() -> None:
        server.penalize()
        call.cancel()

    return None if timeout is None else asyncio.get_running_loop().call_later(timeout, on_timeout)


def _check_size(request: Message) -> None:
    """Raises ``TooLarge`` for what no server would read: gRPC's own words for it help nobody."""
    if (size := request.ByteSize()) > MAX_MESSAGE_BYTES:
        limit = f"at most {MAX_MESSAGE_BYTES >> 20} MiB: split it"
        raise TooLarge(f"the request is {size / 2**20:.1f} MiB large: {limit}")
