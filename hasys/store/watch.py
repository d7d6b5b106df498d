"""Watches over the state machine: a bounded history that every watcher reads at its own pace.

A watcher costs a position in the history, nothing more: a slow one cannot grow memory. Who falls behind the history's
end, or asks for a version that is older, must list again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import TypeAlias

from hasys.api.schema.errors import Relist
from hasys.api.schema.kinds import Ref, group_of, has_labels, ref_of
from hasys.model.errors import Unavailable
from hasys.store.machine import ClusterStateMachine, ObjectChange
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import Change, WatchResponse

MAX_HISTORY_CHANGES = 20_000
"""Changes kept to resume from."""
MAX_HISTORY_BYTES = 32 * 1024 * 1024
"""Of their objects, encoded: fewer changes are kept when the objects are large."""
MAX_BATCH_CHANGES = 500
"""Most changes of one answer."""
BATCH_BYTES = 1024 * 1024
"""An answer is closed once it is larger than this; one object more may follow, still far below the message limit."""
PROGRESS_SECONDS = 15.0
"""Seconds without a matching change after which a watcher is told how far it has seen everything."""

ObjectPredicate: TypeAlias = Callable[[pb.Object], bool]
"""What else is asked of an object."""


@dataclass(frozen=True, slots=True)
class _WatchFilter:
    """By one watcher."""

    kinds: frozenset[str]
    group: str
    predicate: ObjectPredicate | None
    labels: Mapping[str, str]
    is_resumed: bool
    """It may know objects of an earlier watch."""
    _has_object: dict[Ref, bool] = field(default_factory=dict)
    """With labels: whether the watcher has the object, where that is not what ``is_resumed`` says."""

    def _matches(self, change: ObjectChange) -> bool:
        ref: Ref = change.ref
        if self.kinds and ref.kind not in self.kinds:
            return False
        if self.group and ref.group != self.group and group_of(change.object) != self.group:
            return False
        return self.predicate is None or self.predicate(change.object)

    def select_initial(self, obj: pb.Object) -> bool:
        """Is it told at the beginning?"""
        if (self.predicate is not None and not self.predicate(obj)) or not has_labels(obj, self.labels):
            return False
        if self.labels:
            self._has_object[ref_of(obj)] = True
        return True

    def change_type(self, change: ObjectChange) -> WatchResponse.Type.ValueType | None:
        """What the change is to this watcher; None: nothing. An object that loses a label has gone for him."""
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
    """Turns the machine's changes into streams."""

    def __init__(
        self,
        machine: ClusterStateMachine,
        *,
        history: int = MAX_HISTORY_CHANGES,
        history_bytes: int = MAX_HISTORY_BYTES,
    ) -> None:
        self._machine = machine
        self._history: deque[tuple[int, ObjectChange, int]] = deque()
        """Each change with its index and its bytes."""
        self._limit = history
        self._limit_bytes = history_bytes
        self._bytes = 0
        self._next_position = 0
        """Position of the next change; positions count all changes since the start."""
        self._oldest_version = machine.revision
        """Changes after this index are in the history."""
        self._generation = 0
        """Grows when everything was replaced or ended: older watchers stop."""
        self._end_reason = ""
        self._waiters: set[asyncio.Future[None]] = set()
        self._unsubscribe = machine.subscribe(self._on_change)

    def close(self) -> None:
        """End every watch and stop listening."""
        self._unsubscribe()
        self.end_all("the server stops")

    def end_all(self, reason: str) -> None:
        """End every present watch; new ones may begin at once."""
        self._generation += 1
        self._end_reason = reason
        self._wake()

    @property
    def first_position(self) -> int:
        """Position of the oldest change kept."""
        return self._next_position - len(self._history)

    def _on_change(self, index: int, changes: Sequence[ObjectChange]) -> None:
        if not changes:
            self._history.clear()
            self._bytes = 0
            self._oldest_version = index
            self.end_all("the state was replaced by a snapshot")
            return
        for change in changes:
            size = change.object.ByteSize()
            self._history.append((index, change, size))
            self._bytes += size
        self._next_position += len(changes)
        while len(self._history) > self._limit or self._bytes > self._limit_bytes:
            self._oldest_version, _, size = self._history.popleft()
            self._bytes -= size
        self._wake()

    def _wake(self) -> None:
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
        """Changes of these kinds (none: all) that are about a group (empty: all), of objects that have all of these
        ``labels``, after version ``start``. With 0: first what there is as ADDED, then SYNCED. Raises :class:`Relist`
        at once, or later when the watcher is too slow; ``Unavailable`` when this server stops serving it."""
        selector = _WatchFilter(frozenset(kinds), group, predicate, dict(labels or {}), start > 0)
        if start == 0:
            return self._list_and_follow(selector)
        revision = self._machine.revision
        if start < self._oldest_version or start > revision:
            raise Relist(f"version {start} is out of reach ({self._oldest_version} to {revision}): list again")
        return self._follow(self._position_after(start), selector, start, self._generation)

    def _position_after(self, version: int) -> int:
        """Position of the first change after a version. From the end: who resumes was here a moment ago."""
        position = self._next_position
        for index, _, _ in reversed(self._history):
            if index <= version:
                break
            position -= 1
        return position

    async def _list_and_follow(self, selector: _WatchFilter) -> AsyncIterator[WatchResponse]:
        position, version, generation = self._next_position, self._machine.revision, self._generation
        for response in self._initial_responses(selector, version):
            yield response
        del response  # this watch may live for months: it keeps nothing of what there was
        async for later in self._follow(position, selector, version, generation):
            yield later

    def _initial_responses(self, selector: _WatchFilter, version: int) -> Iterator[WatchResponse]:
        """What there is now as ADDED, then SYNCED; all of it as of the first step."""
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
            obj for kind in kinds for obj in self._machine.list(kind, selector.group) if selector.select_initial(obj)
        ]

    async def _follow(
        self, position: int, selector: _WatchFilter, version: int, generation: int
    ) -> AsyncIterator[WatchResponse]:
        loop = asyncio.get_running_loop()
        last_sent_at = loop.time()
        while True:
            if self._generation != generation:
                raise Unavailable(self._end_reason)
            if position < self.first_position:
                raise Relist(f"this watcher is behind the {len(self._history)} changes that are kept: list again")
            if position < self._next_position:
                position, version, response = self._collect(position, version, selector)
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

    def _collect(self, position: int, version: int, selector: _WatchFilter) -> tuple[int, int, WatchResponse]:
        """The next answer from a position on, and where it ended. Its version is one that is complete in it: an answer
        that ends inside a large command names the version before."""
        response, size, complete = WatchResponse(), 0, True
        for index, change, change_size in islice(self._history, position - self.first_position, None):
            if len(response.changes) >= MAX_BATCH_CHANGES or size > BATCH_BYTES:
                complete = index != version
                break
            position, version = position + 1, index
            if (change_type := selector.change_type(change)) is not None:
                response.changes.add(type=change_type, object=change.object)
                size += change_size
        response.resource_version = version if complete else version - 1
        return position, version, response

    async def _wait_for_change(self, deadline: float) -> None:
        """Wait for a change, or until a time of the loop's clock."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[None] = loop.create_future()
        self._waiters.add(future)
        timer = loop.call_at(deadline, _resolve, future)
        try:
            await future
        finally:
            timer.cancel()
            self._waiters.discard(future)


def _resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
