"""The Status service: what ``hasys status`` shows, once or as a stream."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass

from hasys.api.server.calls import CallContext
from hasys.api.server.looks import StatusDiffer, StatusSnapshot, requested_groups, select_groups
from hasys.api.server.streams import StreamLimiter
from hasys.model.errors import NotFound, Unavailable
from hasys.model.farms import is_instance
from hasys.store.machine import ClusterStateMachine
from hasys.v1 import api_pb2

StatusBuilder = Callable[[api_pb2.StatusResponse, str], Iterator[None]]
"""Fills in the status of a group (empty: all), in steps; built on the leader."""

IDLE_INTERVAL_SECONDS = 1.0
"""Seconds between two answers of a stream when nothing changes."""
MIN_INTERVAL_SECONDS = 0.05
"""Shortest time in seconds between two looks, which all streams share: a burst of changes is one answer. Never shorter
than the last one took, so that a large cluster leaves half of the processor to the rest."""
SLICE_SECONDS = 0.005
"""Seconds for which an answer is worked out at a stretch: the same process sends heartbeats."""


@dataclass(frozen=True, slots=True)
class StatusSample:
    """The whole status; each part as of the moment when it was read."""

    status: api_pb2.StatusResponse
    """Nobody changes it."""
    changed: asyncio.Event
    """Set when something has changed since it was begun."""
    started: float
    finished: float


class StatusService:
    """Serves on the leader alone."""

    def __init__(
        self,
        machine: ClusterStateMachine,
        source: StatusBuilder,
        streams: StreamLimiter,
        add_local_groups: Callable[[api_pb2.StatusResponse, str], Awaitable[None]] | None = None,
    ) -> None:
        """``add_local_groups`` completes a status without a majority with the groups that run on this node."""
        self._add_local_groups = add_local_groups
        self._machine = machine
        self._source = source
        self._streams = streams
        self._changed = asyncio.Event()
        self._generation = 0
        self._end_reason = ""
        self._sample_lock = asyncio.Lock()
        self._last_sample: StatusSample | None = None
        self._snapshot = StatusSnapshot()
        machine.subscribe(lambda index, changes: self.notify_change())

    def end_all(self, reason: str) -> None:
        """End every present stream; new ones may begin at once."""
        self._generation += 1
        self._end_reason = reason
        self.notify_change()

    async def get(self, request: api_pb2.StatusRequest, call: CallContext) -> api_pb2.StatusResponse:
        self._check_group_exists(request)
        names = requested_groups(request)
        status = select_groups(await self._build_status(names[0] if len(names) == 1 else ""), names)
        return await self._with_instances(status, request)

    async def watch(self, request: api_pb2.StatusRequest, call: CallContext) -> AsyncIterator[api_pb2.StatusResponse]:
        """The status now, after each change, and at least each second; with ``changes_only`` what is new in it."""
        with self._streams.track(call.caller):
            generation, differ = self._generation, StatusDiffer(request)
            while True:
                sample = await self._sample()
                yield await self._with_instances(self._response_for(sample, request, differ), request)
                try:
                    async with asyncio.timeout_at(sample.started + IDLE_INTERVAL_SECONDS):
                        await sample.changed.wait()
                except TimeoutError:
                    pass
                if self._generation != generation:
                    raise Unavailable(self._end_reason)

    async def watch_local(
        self, request: api_pb2.StatusRequest, call: CallContext | None = None
    ) -> AsyncIterator[api_pb2.StatusResponse]:
        """As ``watch``, from what this member has stored, while there is no leader; the caller ends it."""
        differ = StatusDiffer(request)
        while True:
            yield self._response_for(await self._sample(), request, differ)
            await asyncio.sleep(IDLE_INTERVAL_SECONDS)

    def _response_for(
        self, sample: StatusSample, request: api_pb2.StatusRequest, differ: StatusDiffer
    ) -> api_pb2.StatusResponse:
        self._check_group_exists(request)
        if not request.changes_only:
            return select_groups(sample.status, requested_groups(request))
        self._snapshot.update(sample.status)
        return differ.next_response(self._snapshot)

    async def _with_instances(
        self, status: api_pb2.StatusResponse, request: api_pb2.StatusRequest
    ) -> api_pb2.StatusResponse:
        """The whole status tells of a farm as one; who names a part of it is told of that too."""
        present = {group.name for group in status.groups}
        for name in requested_groups(request) if not request.changes_only else ():
            if is_instance(name) and name not in present:
                status.groups.extend((await self._build_status(name)).groups)
        return status

    def _check_group_exists(self, request: api_pb2.StatusRequest) -> None:
        if request.group and self._machine.group(request.group) is None:
            raise NotFound(f"Group {request.group[:80]!r} does not exist")

    async def _sample(self) -> StatusSample:
        """The last look, if nothing has changed since and it is fresh; else another one. However many ask."""
        loop = asyncio.get_running_loop()
        async with self._sample_lock:
            last = self._last_sample
            if last is not None:
                if last.changed is self._changed and loop.time() < last.finished + MIN_INTERVAL_SECONDS:
                    return last
                pause = min(max(MIN_INTERVAL_SECONDS, last.finished - last.started), IDLE_INTERVAL_SECONDS)
                await asyncio.sleep(last.finished + pause - loop.time())
            changed, started = self._changed, loop.time()
            self._last_sample = StatusSample(await self._build_status(""), changed, started, loop.time())
            return self._last_sample

    async def _build_status(self, group: str) -> api_pb2.StatusResponse:
        status, slice_start = api_pb2.StatusResponse(), time.monotonic()
        for _ in self._source(status, group):
            if time.monotonic() - slice_start >= SLICE_SECONDS:
                await asyncio.sleep(0)
                slice_start = time.monotonic()
        if not status.cluster.quorum and self._add_local_groups is not None:
            await self._add_local_groups(status, group)
        return status

    def notify_change(self) -> None:
        """Something changed, maybe outside the replicated state (a lease, a leader): look again."""
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()
