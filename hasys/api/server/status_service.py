"""The Status service, which returns what ``hasys status`` shows, once or as a stream."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass

from hasys.api.schema.unfinished_commands import describe_record
from hasys.api.server.call_context import CallContext
from hasys.api.server.status_deltas import StatusDiffer, StatusSnapshot, requested_groups, select_groups
from hasys.api.server.stream_limits import StreamLimiter
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import NotFound, Unavailable
from hasys.model.farm_names import is_instance
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2

StatusBuilder = Callable[[api_pb2.StatusResponse, str], Iterator[None]]
"""A generator function that fills in the status of one group, or of all for an empty name, step by step."""

IDLE_INTERVAL_SECONDS = 1.0
"""The interval between two responses of a stream when nothing changes."""
MIN_INTERVAL_SECONDS = 0.05
"""The minimum interval between two samples, which all streams share, so that a burst of changes yields one response.

The interval is also at least as long as the last sample took, so that a large cluster leaves half of the CPU for other
work.
"""
SLICE_SECONDS = 0.005
"""How long the status is built without yielding to the event loop, which also sends heartbeats."""


@dataclass(frozen=True, slots=True)
class StatusSample:
    """One reading of the full cluster status. Each part reflects the moment at which it was read."""

    status: api_pb2.StatusResponse
    """The status is shared and must not be modified."""
    changed: asyncio.Event
    """Set when anything has changed since the sample was started."""
    started: float
    finished: float


class StatusService:
    """The handlers of the Status service. They run on the leader, or on any member while there is no leader."""

    def __init__(
        self,
        machine: ClusterStateMachine,
        source: StatusBuilder,
        streams: StreamLimiter,
        add_local_groups: Callable[[api_pb2.StatusResponse, str], Awaitable[None]] | None = None,
        add_comparison: Callable[[api_pb2.GroupView, int], None] = lambda view, revision: None,
    ) -> None:
        """``add_local_groups`` completes a status without a majority with the groups that run on this node."""
        self._add_local_groups = add_local_groups
        self._add_comparison = add_comparison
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

    def end_all_streams(self, reason: str) -> None:
        """End all open streams. New streams may start immediately."""
        self._generation += 1
        self._end_reason = reason
        self.notify_change()

    async def get(self, request: api_pb2.StatusRequest, call: CallContext) -> api_pb2.StatusResponse:
        self._check_group_exists(request)
        names = requested_groups(request)
        status = select_groups(await self._build_status(names[0] if len(names) == 1 else ""), names)
        return await self._with_requested_farm_instances(status, request)

    async def watch(self, request: api_pb2.StatusRequest, call: CallContext) -> AsyncIterator[api_pb2.StatusResponse]:
        """Stream the status now, after each change and at least once a second.

        With ``changes_only``, send differences.
        """
        with self._streams.hold_stream_slot(call.caller):
            generation, differ = self._generation, StatusDiffer(request)
            while True:
                sample = await self._cached_or_fresh_sample()
                yield await self._with_requested_farm_instances(
                    self._build_full_or_delta_response(sample, request, differ), request
                )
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
        """Like :meth:`watch`, but from this member's stored state while there is no leader.

        The caller ends the stream.
        """
        differ = StatusDiffer(request)
        while True:
            yield self._build_full_or_delta_response(await self._cached_or_fresh_sample(), request, differ)
            await asyncio.sleep(IDLE_INTERVAL_SECONDS)

    def _build_full_or_delta_response(
        self, sample: StatusSample, request: api_pb2.StatusRequest, differ: StatusDiffer
    ) -> api_pb2.StatusResponse:
        self._check_group_exists(request)
        if not request.changes_only:
            return select_groups(sample.status, requested_groups(request))
        self._snapshot.update(sample.status)
        return differ.next_response(self._snapshot)

    async def _with_requested_farm_instances(
        self, status: api_pb2.StatusResponse, request: api_pb2.StatusRequest
    ) -> api_pb2.StatusResponse:
        """Add the farm instances that the request names. The full status shows only the farm as a whole."""
        present = {group.name for group in status.groups}
        for name in requested_groups(request) if not request.changes_only else ():
            if is_instance(name) and name not in present:
                status.groups.extend((await self._build_status(name)).groups)
        return status

    def _check_group_exists(self, request: api_pb2.StatusRequest) -> None:
        if request.group and self._machine.group(request.group) is None:
            missing = msg("api.group_not_found", "group {group!r} does not exist", group=request.group[:80])
            records = cluster.status.unfinished_commands if (cluster := self._machine.cluster()) else ()
            notices = (describe_record(item, has_quorum=True) for item in records if item.group == request.group)
            raise NotFound(join_texts("; ", [missing, *notices]))

    async def _cached_or_fresh_sample(self) -> StatusSample:
        """Return the last sample if it is recent and nothing has changed, or else a new one.

        Concurrent callers share it.
        """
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
        for _ in self._fill_status(status, group):
            if time.monotonic() - slice_start >= SLICE_SECONDS:
                await asyncio.sleep(0)
                slice_start = time.monotonic()
        if not status.cluster.quorum and self._add_local_groups is not None:
            await self._add_local_groups(status, group)
        return status

    def _fill_status(self, status: api_pb2.StatusResponse, group: str) -> Iterator[None]:
        yield from self._source(status, group)
        for view in status.groups:
            self._add_comparison(view, status.resource_version)
            yield

    def notify_change(self) -> None:
        """Invalidate the last sample and wake the streams.

        The change may be outside the replicated state, such as a lease.
        """
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()
