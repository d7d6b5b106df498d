"""The Status service: what ``hasys status`` shows, once or as a stream."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass

from hasys.api.server.calls import Call
from hasys.api.server.looks import Record, Told, selected, wanted
from hasys.api.server.streams import Streams
from hasys.model.errors import NotFound, Unavailable
from hasys.model.farms import is_seat
from hasys.store.machine import Machine
from hasys.v1 import api_pb2

StatusSource = Callable[[api_pb2.StatusResponse, str], Iterator[None]]
"""Fills in the status of a group (empty: all), in steps; built on the leader."""

PERIOD = 1.0
"""Seconds between two answers of a stream when nothing changes."""
SPACING = 0.05
"""Shortest time in seconds between two looks, which all streams share: a burst of changes is one answer. Never shorter
than the last one took, so that a large cluster leaves half of the processor to the rest."""
SLICE = 0.005
"""Seconds for which an answer is worked out at a stretch: the same process sends heartbeats."""


@dataclass(frozen=True, slots=True)
class Look:
    """The whole status; each part as of the moment when it was read."""

    answer: api_pb2.StatusResponse
    """Nobody changes it."""
    changed: asyncio.Event
    """Set when something has changed since it was begun."""
    begun: float
    done: float


class StatusService:
    """Serves on the leader alone."""

    def __init__(
        self,
        machine: Machine,
        source: StatusSource,
        streams: Streams,
        add_local_groups: Callable[[api_pb2.StatusResponse, str], Awaitable[None]] | None = None,
    ) -> None:
        """``add_local_groups`` completes a status without a majority with the groups that run on this node."""
        self._add_local_groups = add_local_groups
        self._machine = machine
        self._source = source
        self._streams = streams
        self._changed = asyncio.Event()
        self._generation = 0
        self._ended = ""
        self._looking = asyncio.Lock()
        self._last: Look | None = None
        self._record = Record()
        machine.subscribe(lambda index, changes: self.poke())

    def end_all(self, reason: str) -> None:
        """End every present stream; new ones may begin at once."""
        self._generation += 1
        self._ended = reason
        self.poke()

    async def get(self, request: api_pb2.StatusRequest, call: Call) -> api_pb2.StatusResponse:
        self._check(request)
        names = wanted(request)
        answer = selected(await self._read(names[0] if len(names) == 1 else ""), names)
        return await self._with_seats(answer, request)

    async def watch(self, request: api_pb2.StatusRequest, call: Call) -> AsyncIterator[api_pb2.StatusResponse]:
        """The status now, after each change, and at least each second; with ``changes_only`` what is new in it."""
        with self._streams.opened(call.caller):
            generation, told = self._generation, Told(request)
            while True:
                look = await self._look()
                yield await self._with_seats(self._answer(look, request, told), request)
                try:
                    async with asyncio.timeout_at(look.begun + PERIOD):
                        await look.changed.wait()
                except TimeoutError:
                    pass
                if self._generation != generation:
                    raise Unavailable(self._ended)

    async def alone(
        self, request: api_pb2.StatusRequest, call: Call | None = None
    ) -> AsyncIterator[api_pb2.StatusResponse]:
        """As ``watch``, from what this member has stored, while there is no leader; the caller ends it."""
        told = Told(request)
        while True:
            yield self._answer(await self._look(), request, told)
            await asyncio.sleep(PERIOD)

    def _answer(self, look: Look, request: api_pb2.StatusRequest, told: Told) -> api_pb2.StatusResponse:
        self._check(request)
        if not request.changes_only:
            return selected(look.answer, wanted(request))
        self._record.take(look.answer)
        return told.next(self._record)

    async def _with_seats(
        self, answer: api_pb2.StatusResponse, request: api_pb2.StatusRequest
    ) -> api_pb2.StatusResponse:
        """The whole status tells of a farm as one; who names a part of it is told of that too."""
        here = {group.name for group in answer.groups}
        for name in wanted(request) if not request.changes_only else ():
            if is_seat(name) and name not in here:
                answer.groups.extend((await self._read(name)).groups)
        return answer

    def _check(self, request: api_pb2.StatusRequest) -> None:
        if request.group and self._machine.group(request.group) is None:
            raise NotFound(f"Group {request.group[:80]!r} does not exist")

    async def _look(self) -> Look:
        """The last look, if nothing has changed since and it is fresh; else another one. However many ask."""
        loop = asyncio.get_running_loop()
        async with self._looking:
            last = self._last
            if last is not None:
                if last.changed is self._changed and loop.time() < last.done + SPACING:
                    return last
                pause = min(max(SPACING, last.done - last.begun), PERIOD)
                await asyncio.sleep(last.done + pause - loop.time())
            changed, begun = self._changed, loop.time()
            self._last = Look(await self._read(""), changed, begun, loop.time())
            return self._last

    async def _read(self, group: str) -> api_pb2.StatusResponse:
        answer, begun = api_pb2.StatusResponse(), time.monotonic()
        for _ in self._source(answer, group):
            if time.monotonic() - begun >= SLICE:
                await asyncio.sleep(0)
                begun = time.monotonic()
        if not answer.cluster.quorum and self._add_local_groups is not None:
            await self._add_local_groups(answer, group)
        return answer

    def poke(self) -> None:
        """Something changed, maybe outside the replicated state (a lease, a leader): look again."""
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()
