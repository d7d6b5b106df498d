"""Watches on the state machine, served from a bounded history that each watcher reads at its own pace.

A watcher costs only a position in the history, so a slow watcher cannot increase the memory use. A watcher that falls
behind the oldest retained change, or requests an older version, must list again.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice

from hasys.api.schema.errors import Relist
from hasys.api.schema.kinds import Ref, group_of, has_labels, ref_of
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable
from hasys.store.state_machine import ClusterStateMachine, ObjectChange
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import Change, WatchResponse

MAX_HISTORY_CHANGES = 20_000
"""Number of changes that are retained for resuming watches."""
MAX_HISTORY_BYTES = 32 * 1024 * 1024
"""Limit of the encoded size of the retained objects. Fewer changes are retained if the objects are large."""
MAX_BATCH_CHANGES = 500
"""Maximum number of changes in one response."""
BATCH_BYTES = 1024 * 1024
"""A response is sent once it exceeds this size.

One more object may be added, which stays far below the message limit.
"""
PROGRESS_SECONDS = 15.0
"""Time without a matching change after which a watcher is sent the version that it has reached."""

type ObjectPredicate = Callable[[pb.Object], bool]
"""An additional condition that an object must meet."""


@dataclass(slots=True)
class _RetainedChange:
    """An :class:`ObjectChange` in the history, with its log index."""

    index: int
    type: WatchResponse.Type.ValueType
    ref: Ref
    encoded: bytes
    parsed: pb.Object | None
    """Kept only for the latest batch, which every watcher reads, because it takes many times the encoded size."""

    @property
    def object(self) -> pb.Object:
        return pb.Object.FromString(self.encoded) if self.parsed is None else self.parsed


@dataclass(frozen=True, slots=True)
class _WatchFilter:
    """The selection criteria of one watcher."""

    kinds: frozenset[str]
    group: str
    predicate: ObjectPredicate | None
    labels: Mapping[str, str]
    is_resumed: bool
    """Whether the watcher may already have objects from an earlier watch."""
    _has_object: dict[Ref, bool] = field(default_factory=dict)
    """With a label selector: whether the watcher has each object, where that differs from ``is_resumed``."""

    def _matches(self, change: _RetainedChange) -> bool:
        ref: Ref = change.ref
        if self.kinds and ref.kind not in self.kinds:
            return False
        if self.group and ref.group != self.group and group_of(change.object) != self.group:
            return False
        return self.predicate is None or self.predicate(change.object)

    def select_for_initial_listing(self, obj: pb.Object) -> bool:
        """Return whether the object belongs in the initial listing, and remember it if so."""
        if (self.predicate is not None and not self.predicate(obj)) or not has_labels(obj, self.labels):
            return False
        if self.labels:
            self._has_object[ref_of(obj)] = True
        return True

    def change_type(self, change: _RetainedChange) -> WatchResponse.Type.ValueType | None:
        """Return the type with which the watcher sees the change, or None if it is filtered out.

        An object that stops matching the labels appears as DELETED.
        """
        if not self._matches(change):
            return None
        if not self.labels:
            return change.type
        if change.ref.kind == "Event":
            return None
        had = self._has_object.get(change.ref, self.is_resumed)
        has = change.type != WatchResponse.DELETED and has_labels(change.object, self.labels)
        if has == self.is_resumed or change.type == WatchResponse.DELETED:
            self._has_object.pop(change.ref, None)
        else:
            self._has_object[change.ref] = has
        if has:
            return change.type if had else WatchResponse.ADDED
        return WatchResponse.DELETED if had else None


class WatchHub:
    """Turns the state machine's changes into watch streams."""

    def __init__(
        self,
        machine: ClusterStateMachine,
        *,
        history: int = MAX_HISTORY_CHANGES,
        history_bytes: int = MAX_HISTORY_BYTES,
    ) -> None:
        self._machine = machine
        self._history: deque[_RetainedChange] = deque()
        self._limit = history
        self._limit_bytes = history_bytes
        self._bytes = 0
        self._next_position = 0
        """The position of the next change. Positions count all changes since the start of the process."""
        self._oldest_version = machine.revision
        """The history holds all changes after this log index."""
        self._generation = 0
        """Incremented whenever all watches are ended, which makes the existing watchers stop."""
        self._end_reason = ""
        self._waiters: set[asyncio.Future[None]] = set()
        self._unsubscribe = machine.subscribe(self._on_change)

    def close(self) -> None:
        """End all watches and unsubscribe from the state machine."""
        self._unsubscribe()
        self.end_all(msg("store_watch.server_stopping", "the server is stopping"))

    def end_all(self, reason: str) -> None:
        """End all open watches. New watches may start immediately."""
        self._generation += 1
        self._end_reason = reason
        self._wake_waiters()

    @property
    def first_position(self) -> int:
        """The position of the oldest retained change."""
        return self._next_position - len(self._history)

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes:
            self._history.clear()
            self._bytes = 0
            self._oldest_version = index
            self.end_all(msg("store_watch.snapshot_installed", "the state was replaced by a snapshot"))
            return
        for change in changes:
            encoded = change.object.SerializeToString()
            self._history.append(_RetainedChange(index, change.type, change.ref, encoded, change.object))
            self._bytes += len(encoded)
            if len(self._history) > MAX_BATCH_CHANGES:
                self._history[-MAX_BATCH_CHANGES - 1].parsed = None
        self._next_position += len(changes)
        while len(self._history) > self._limit or self._bytes > self._limit_bytes:
            oldest = self._history.popleft()
            self._oldest_version = oldest.index
            self._bytes -= len(oldest.encoded)
        self._wake_waiters()

    def _wake_waiters(self) -> None:
        waiting, self._waiters = self._waiters, set()
        for future in waiting:
            if not future.done():
                future.set_result(None)

    def watch(
        self,
        kinds: Sequence[str] = (),
        group: str = "",
        start: int = 0,
        predicate: ObjectPredicate | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> AsyncIterator[WatchResponse]:
        """Stream the changes after version ``start`` that match the kinds, the group and all of the labels.

        An empty ``kinds`` or ``group`` matches everything. If ``start`` is 0, the existing objects are sent first as
        ADDED, followed by SYNCED. Raises :class:`Relist` at once if ``start`` is out of range, or later if the watcher
        is too slow. Raises ``Unavailable`` when this server ends the watch.
        """
        selector = _WatchFilter(frozenset(kinds), group, predicate, dict(labels or {}), start > 0)
        if start == 0:
            return self._list_and_follow(selector)
        revision = self._machine.revision
        if start < self._oldest_version or start > revision:
            raise Relist(
                msg(
                    "store_watch.version_out_of_range",
                    "version {version} is outside the available range ({oldest} to {newest}); list again",
                    version=start,
                    oldest=self._oldest_version,
                    newest=revision,
                )
            )
        return self._stream_changes(self._position_after(start), selector, start, self._generation)

    def _position_after(self, version: int) -> int:
        """Return the position of the first change after a version.

        Resumed watches are recent, so search from the end.
        """
        position = self._next_position
        for change in reversed(self._history):
            if change.index <= version:
                break
            position -= 1
        return position

    async def _list_and_follow(self, selector: _WatchFilter) -> AsyncIterator[WatchResponse]:
        position, version, generation = self._next_position, self._machine.revision, self._generation
        for response in self._initial_responses(selector, version):
            yield response
        del response  # the watch may last for months: release the listing
        async for later in self._stream_changes(position, selector, version, generation):
            yield later

    def _initial_responses(self, selector: _WatchFilter, version: int) -> Iterator[WatchResponse]:
        """Yield the existing objects as ADDED, then SYNCED. All objects are read in the first step."""
        response, size = WatchResponse(resource_version=version), 0
        for obj in self._list_objects(selector):
            change = Change(type=WatchResponse.ADDED, object=obj)
            response.changes.append(change)
            size += change.ByteSize()
            if len(response.changes) >= MAX_BATCH_CHANGES or size > BATCH_BYTES:
                yield response
                response, size = WatchResponse(resource_version=version), 0
        response.changes.add(type=WatchResponse.SYNCED)
        yield response

    def _list_objects(self, selector: _WatchFilter) -> list[pb.Object]:
        kinds = sorted(selector.kinds) or [""]
        return [
            obj
            for kind in kinds
            for obj in self._machine.list(kind, selector.group)
            if selector.select_for_initial_listing(obj)
        ]

    async def _stream_changes(
        self, position: int, selector: _WatchFilter, version: int, generation: int
    ) -> AsyncIterator[WatchResponse]:
        loop = asyncio.get_running_loop()
        last_sent_at = loop.time()
        while True:
            if self._generation != generation:
                raise Unavailable(self._end_reason)
            if position < self.first_position:
                raise Relist(
                    msg(
                        "store_watch.too_slow",
                        "this watcher has fallen behind the {count} retained changes; list again",
                        count=len(self._history),
                    )
                )
            if position < self._next_position:
                position, version, response = self._build_next_response(position, version, selector)
                if response.changes:
                    last_sent_at = loop.time()
                    yield response
            elif loop.time() - last_sent_at >= PROGRESS_SECONDS:
                last_sent_at = loop.time()
                response = WatchResponse(resource_version=max(version, self._machine.revision))
                response.changes.add(type=WatchResponse.PROGRESS)
                yield response
            else:
                await self._wait_for_change(last_sent_at + PROGRESS_SECONDS)

    def _build_next_response(
        self, position: int, version: int, selector: _WatchFilter
    ) -> tuple[int, int, WatchResponse]:
        """Build the next response from ``position``, and return the new position, the version and the response.

        The response carries a version whose changes it completes. If it ends within a large command, that is the
        version before the command.
        """
        response, size, complete = WatchResponse(), 0, True
        for change in islice(self._history, position - self.first_position, None):
            if len(response.changes) >= MAX_BATCH_CHANGES or size > BATCH_BYTES:
                complete = change.index != version
                break
            position, version = position + 1, change.index
            if (change_type := selector.change_type(change)) is not None:
                response.changes.add(type=change_type, object=change.object)
                size += len(change.encoded)
        response.resource_version = version if complete else version - 1
        return position, version, response

    async def _wait_for_change(self, deadline: float) -> None:
        """Wait for a change, or until the deadline on the loop's clock."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[None] = loop.create_future()
        self._waiters.add(future)
        timer = loop.call_at(deadline, _complete_future_if_pending, future)
        try:
            await future
        finally:
            timer.cancel()
            self._waiters.discard(future)


def _complete_future_if_pending(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
