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
from hasys.api.client.auth import REQUEST
from hasys.api.client.connection import CONNECT, Server, answer_of
from hasys.api.client.context import Context
from hasys.api.client.repeating import NOBODY, Backoff, Patience
from hasys.api.client.tls import MESSAGE_BYTES, Identity
from hasys.api.schema.errors import Older, Relist, TooLarge, from_status
from hasys.model.errors import HasysError, NoMajority, NotFound, Refused, TimedOut, Unavailable, Unknown, Unreached

STAGGER = 0.15
"""Seconds after which the next server is tried beside one that has not answered."""
ELSEWHERE = 1.2
"""Seconds during which others are asked when a server says that there is no majority: it may only be cut off itself."""
AWAY = 1.0
"""Seconds between two looks for a server with a majority, while a stream comes from one without."""
HOME = 0.1
"""Seconds between two looks whether the own node's server serves again, while a stream is served elsewhere."""
LEADER = "hasys-leader"
_AGAIN = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNKNOWN, grpc.StatusCode.CANCELLED)
"""Answers after which another attempt may succeed; all but a sure UNAVAILABLE leave open whether it was done."""

Answer = TypeVar("Answer", bound=Message)


Metadata = tuple[tuple[str, str], ...]


class Servers:
    """Of a cluster, as one that always answers."""

    __slots__ = ("__dict__", "__weakref__", "_borrows", "metadata")  # see with_metadata

    def __init__(self, context: Context, *, lasting: bool = False) -> None:
        """``lasting``: connected for as long as the node runs; a frozen server is noticed after
        :data:`hasys.api.client.connection.LASTING`."""
        self.metadata: Metadata = ()
        """Of every call."""
        self._borrows = False
        self.context = context
        self._lasting = lasting
        self._identity = Identity(context.ca, context.certificate, context.key)
        self.servers = [self._server(target) for target in context.servers]
        self._known = {server.target: server for server in self.servers}
        self.preferred = self.servers[0]
        self.closed = False
        self.spread = 0.0
        """Seconds that a pause between attempts may take: else many agents keep a new leader from its work."""
        self._retired: set[asyncio.Task[None]] = set()
        """Connections to servers that are asked no more."""

    def _server(self, target: str) -> Server:
        return Server(target, self._identity, lasting=self._lasting, slack=self._slack)

    def _slack(self) -> float:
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
            self._retired |= server.retired
        for task in self._retired:
            task.cancel()
        await asyncio.gather(*self._retired, return_exceptions=True)
        for server in self.servers:
            if server.channel is not None:
                await server.channel.close(None)
                server.channel = None

    def set_servers(self, targets: Sequence[str]) -> None:
        """Ask these from now on, in this order. Calls that others still work on end there."""
        dropped = [server for target, server in self._known.items() if target not in targets]
        self.servers = [self._known.get(target) or self._server(target) for target in targets]
        self._known = {server.target: server for server in self.servers}
        if self.preferred not in self.servers or not self.context.follow_leader:
            self.preferred = self.servers[0]
        self.context = replace(self.context, servers=tuple(targets))
        for server in dropped:
            server.retire()
            self._retired |= server.retired

    async def call(
        self,
        path: str,
        request: Message,
        response: type[Answer],
        timeout: float,
        *,
        changes: bool = False,
        absent: Callable[[], Answer] | None = None,
        best: Callable[[Answer], bool] | None = None,
    ) -> Answer:
        """One unary RPC, repeated until the deadline while servers are unavailable. One that ``changes`` something has
        a number, by which servers know that they have done it already; ``absent`` answers for a deletion whose first
        attempt was lost. A refusal after a lost attempt does not tell that nothing changed: raises ``TimedOut`` then.
        An answer that is not ``best`` is taken only when no other server has a better one."""
        _check_size(request)
        metadata = (*self.metadata, (REQUEST, secrets.token_hex(12))) if changes else self.metadata
        loop = asyncio.get_running_loop()
        started = loop.time()
        deadline = started + timeout
        second_best: Answer | None = None
        last: HasysError | None = None
        lost, backoff, older = False, Backoff(lambda: self.spread), set[str]()
        while (left := deadline - loop.time()) > 0:
            try:
                server = await self.find()
                call = server.unary(path, response)(
                    request, timeout=max(0.001, min(left, deadline - loop.time())), metadata=metadata
                )
                answer: Answer = await answer_of(call)
                if best is None or best(answer) or loop.time() - started >= ELSEWHERE:
                    if self.context.follow_leader:
                        await self._learn_leader(call)
                    return answer
                second_best = answer
                server.shun(NoMajority())
            except grpc.aio.AioRpcError as e:
                error = from_status(e)
                if e.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                    server.shun()  # it may be frozen while another one is not
                    why = f" ({last})" if last is not None else ""
                    raise TimedOut(f"no answer within {timeout:g} s; the request may still be done{why}") from None
                if isinstance(error, NotFound) and lost and absent is not None:
                    return absent()
                if e.code() not in _AGAIN and not self._is_known_elsewhere(error, server, older):
                    if lost and changes and isinstance(error, Refused):
                        why = f"an earlier attempt may have been done: its answer was lost; sent again: {error}"
                        raise TimedOut(why) from None
                    raise error from None
                lost = lost or isinstance(error, Unknown)
                last = error
                server.shun(error)
                if isinstance(error, NoMajority) and loop.time() - started >= ELSEWHERE:
                    break
            except Unknown as e:
                if self.closed:
                    raise
                lost, last = True, e
            except Unavailable as e:
                last = e
                if self.context.patience is not None and not lost and loop.time() - started >= NOBODY:
                    break
            await backoff.pause(at_most=deadline - loop.time())
        if second_best is not None:
            return second_best
        if lost:
            waited = min(timeout, loop.time() - started)
            raise TimedOut(f"no answer within {waited:.1f} s; the request may have been done: {last}")
        raise last if last is not None else TimedOut(f"no server answered within {timeout:g} s")

    async def stream(self, path: str, request: Message, response: type[Answer]) -> AsyncGenerator[Answer, None]:
        """The answers of one stream, from one server. Not resumed when the connection breaks."""
        server = await self.find()
        call = server.stream(path, response)(request, metadata=self.metadata)
        try:
            async for answer in call:
                yield answer
        except grpc.aio.AioRpcError as e:
            raise from_status(e) from None
        except asyncio.CancelledError:
            if cancelled.from_outside():
                raise
            raise Unknown("the connection was closed before the end") from None
        finally:
            call.cancel()

    async def follow(
        self,
        path: str,
        request: Callable[[], Message],
        response: type[Answer],
        relist: Callable[[], None],
        best: Callable[[Answer], bool] = lambda _: True,
        quiet: float | None = None,
    ) -> AsyncGenerator[Answer, None]:
        """The answers of a stream without an end, asked for anew whenever it breaks; ``relist`` is called when the next
        request must ask for everything. Raises what repeating cannot mend, and ``Unavailable`` when even the first
        answer does not come within the context's patience. A server whose answers are not ``best`` is left for one that
        knows a leader, and one that says nothing for ``quiet`` seconds for any other."""
        backoff, patience, older = Backoff(lambda: self.spread), Patience(self.context.patience), set[str]()
        while True:
            try:
                server, alive = await self.find(), False
                call = server.stream(path, response)(request(), metadata=self.metadata)
                homeward, away = self._homeward(server, call), None
                silence = _impatient(server, call, quiet)
                try:
                    async for answer in call:
                        if silence is not None:
                            silence.cancel()  # the time that the reader takes does not count
                        backoff.reset()
                        alive = True
                        patience.answered()
                        if away is None and not best(answer):
                            away = asyncio.ensure_future(self._leave(server, call))
                        yield answer
                        silence = _impatient(server, call, quiet)
                except grpc.aio.AioRpcError as e:
                    error = from_status(e)
                    if not alive:
                        server.shun(error)
                    if self._is_known_elsewhere(error, server, older):
                        raise Unavailable(str(error)) from None
                    raise error from None
                except asyncio.CancelledError:
                    if cancelled.from_outside() or self.closed:
                        raise
                    continue  # our own server serves again, or the connection was retired
                finally:
                    for under_way in (homeward, away, silence, call):
                        if under_way is not None:
                            under_way.cancel()
            except Relist:
                relist()
                continue
            except (Unavailable, Unknown) as e:
                patience.check(e)
            await backoff.pause()

    def _is_known_elsewhere(self, error: HasysError, server: Server, older: set[str]) -> bool:
        """Did ``server`` refuse a caller whom only later versions know, and is there one that did not do so yet?"""
        if isinstance(error, Older):
            older.add(server.target)
        return isinstance(error, Older) and not older.issuperset(one.target for one in self.servers)

    async def _learn_leader(self, call: Any) -> None:
        pairs: Any = await call.trailing_metadata() or ()
        for key, value in pairs:
            if key != LEADER:
                continue
            for target in value.split(","):
                if target in self._known:
                    self.preferred = self._known[target]
                    return

    def _homeward(self, server: Server, call: Any) -> asyncio.Task[None] | None:
        """Ends a stream that ``server`` serves as soon as our own node's server serves again: that one notices first
        when a network or the leader is lost. None when there is nothing to go back to."""
        if self.context.follow_leader or server is self.preferred:
            return None

        async def until_home() -> None:
            while not (self.preferred.ready() and await self.preferred.led()):  # noqa: ASYNC110  (no event)
                await asyncio.sleep(HOME)
            self.preferred.shunned = 0.0
            call.cancel()

        return asyncio.ensure_future(until_home())

    async def _leave(self, server: Server, call: Any) -> None:
        """Ends a stream of a server that has no majority, as soon as another one has."""
        while True:
            await asyncio.sleep(AWAY)
            for other in self.servers:
                if other is not server and other.ready() and await other.led():
                    other.shunned = other.cut_off = 0.0
                    self.preferred = other if self.context.follow_leader else self.preferred
                    server.shun(NoMajority())
                    call.cancel()
                    return

    def order(self, now: float) -> Sequence[Server]:
        """Whom to ask first: the preferred one; last those that failed, and of these whoever did so last."""
        order = [self.preferred, *(server for server in self.servers if server is not self.preferred)]
        return sorted(order, key=lambda server: max(server.shunned, now))

    async def find(self) -> Server:
        """A connected server: the preferred one if it is; else whichever answers first, begun one after the other.
        Raises ``Unavailable`` when none does."""
        now = asyncio.get_running_loop().time()
        self._identity.look()
        order = self.order(now)
        for server in order:
            known = server is order[0] or (server.channel is not None and server.cut_off <= now)
            if known and server.ready():
                return server
        waiting: dict[asyncio.Task[bool], Server] = {}
        left = list(order)
        try:
            while left or waiting:
                if left:
                    server = left.pop(0)
                    waiting[asyncio.ensure_future(server.connect())] = server
                done, _ = await asyncio.wait(
                    waiting, timeout=self._slack() * (STAGGER if left else CONNECT), return_when=asyncio.FIRST_COMPLETED
                )
                for task in done:
                    server = waiting.pop(task)
                    if task.result():
                        if self.context.follow_leader:
                            self.preferred = server
                        return server
        finally:
            for task in waiting:
                task.cancel()
        raise Unreached(f"no server reached: tried {', '.join(self.context.servers)}")


def _impatient(server: Server, call: Any, quiet: float | None) -> asyncio.TimerHandle | None:
    """A connection that lives does not prove that its stream does."""

    def leave() -> None:
        server.shun()
        call.cancel()

    return None if quiet is None else asyncio.get_running_loop().call_later(quiet, leave)


def _check_size(request: Message) -> None:
    """Raises ``TooLarge`` for what no server would read: gRPC's own words for it help nobody."""
    if (size := request.ByteSize()) > MESSAGE_BYTES:
        limit = f"at most {MESSAGE_BYTES >> 20} MiB: split it"
        raise TooLarge(f"the request is {size / 2**20:.1f} MiB large: {limit}")
