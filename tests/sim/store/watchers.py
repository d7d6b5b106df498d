"""Simulated watch clients that use the real hub, whose coroutines run on a minimal event loop in virtual time."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextvars import Context
from typing import TYPE_CHECKING, Any

from hasys.api.schema.errors import Relist
from hasys.api.schema.kinds import Ref, ref_of, unwrap
from hasys.model.errors import Unavailable
from hasys.store.watch import WatchHub
from hasys.v1.api_pb2 import Change, WatchResponse
from tests.sim.store.checks import Violation, filter_by_kinds

if TYPE_CHECKING:
    from tests.sim.store.world import Member, StoreWorld

_MARKER_TYPES = (WatchResponse.SYNCED, WatchResponse.PROGRESS)


class _Future(asyncio.Future[Any]):
    """A future that is hashed by a sequence number.

    The hub keeps futures in a set, and memory addresses must not determine the order of events.
    """

    number = 0

    def __hash__(self) -> int:
        return self.number


class VirtualLoop(asyncio.AbstractEventLoop):
    """The subset of an event loop that the hub needs, driven by the world's time and one machine's clock."""

    def __init__(self, world: StoreWorld, local: Callable[[], float]) -> None:
        self._world, self._local = world, local

    def time(self) -> float:
        return self._local()

    def create_future(self) -> asyncio.Future[Any]:
        future = _Future(loop=self)
        future.number = self._world.next_number()
        return future

    def call_soon(  # type: ignore[override]  # the arguments' types are not tied to the callback's here
        self, callback: Any, *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        return self._later(0.0, asyncio.Handle(callback, args, self, context))

    def call_at(  # type: ignore[override]
        self, when: float, callback: Any, *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        self._later(max(0.0, when - self.time()) + 1e-6, handle)
        return handle

    def _later(self, delay: float, handle: asyncio.Handle) -> asyncio.Handle:
        self._world.at(delay, lambda: None if handle.cancelled() else handle._run())
        return handle

    def get_debug(self) -> bool:
        return False

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Raise the callback's exception, which ends the history."""
        raise context["exception"]

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        """Do nothing. Canceled handles stay in the world's queue and have no effect."""

    def run(self, coroutine: Any) -> Any:
        """Run a coroutine until its next suspension point."""
        asyncio._set_running_loop(self)
        try:
            return coroutine.send(None)
        finally:
            asyncio._set_running_loop(None)


class Watcher:
    """A client that keeps one watch open. It resumes on any member, and lists again when the hub requires that."""

    def __init__(self, world: StoreWorld, kinds: tuple[str, ...]) -> None:
        self.world, self.kinds = world, kinds
        self.version = 0
        """The version up to which all changes have been seen."""
        self.position = 0
        """The position of the next expected change in the reference model."""
        self.responses = self.relists = self.resumed = 0
        self._listing: dict[Ref, int] | None = None
        self._stream: AsyncIterator[WatchResponse] | None = None
        self._step: Any = None
        self._member: Member | None = None
        self._incarnation = -1
        self._max_delay = world.client_rng.choice((0.0, 0.02, 0.5))
        self.retry()

    # ------------------------------------------------------------ The stream
    def retry(self) -> None:
        self._stream = self._step = None
        self.world.at(self.world.client_rng.uniform(0.005, 0.2), self.connect)

    def connect(self) -> None:
        running = [m for m in self.world.members() if m.core is not None]
        if not running:
            self.retry()
            return
        self._member = member = self.world.client_rng.choice(running)
        self._incarnation = member.incarnation
        assert member.hub is not None
        hub: WatchHub = member.hub
        try:
            self._stream = hub.watch(self.kinds, start=self.version)
        except Relist:
            self._relist()
            return
        if self.version:
            self.resumed += 1
        else:
            self._listing = {}
        self.advance()

    def _relist(self) -> None:
        reachable = self._member is not None and self._member.hub is not None
        is_lagging = reachable and self.version > self._member.state.revision  # type: ignore[union-attr]
        if not is_lagging:  # A lagging member cannot serve this version, but another one can.
            self.version = 0
            self.relists += 1
        self.retry()

    def advance(self) -> None:
        """Process the next response, or wait for it."""
        member = self._member
        if member is None or member.incarnation != self._incarnation or member.core is None or self._stream is None:
            self.retry()
            return
        if self.world.is_frozen(member):
            self.world.at(member.frozen_until - self.world.now, self.advance)
            return
        if self._step is None:
            self._step = self._stream.__anext__()
        try:
            future = member.loop.run(self._step)
        except StopIteration as done:
            self._step = None
            self._check_response(done.value)
            self.world.at(self.world.client_rng.uniform(0.0, self._max_delay), self.advance)
        except Relist:
            self._relist()
        except Unavailable, StopAsyncIteration:
            self.retry()
        else:
            future.add_done_callback(lambda _: self.advance())

    # ------------------------------------------------------------ Checks
    def _check_response(self, response: WatchResponse) -> None:
        self.responses += 1
        for change in response.changes:
            if self._listing is not None:
                self._check_listed(change, response.resource_version)
            elif change.type not in _MARKER_TYPES:
                self._check_next_change(change)
        if self._listing is None:
            self.version = response.resource_version
            self._check_nothing_skipped()

    def _check_listed(self, change: Change, version: int) -> None:
        assert self._listing is not None
        if change.type == WatchResponse.ADDED:
            self._listing[ref_of(change.object)] = unwrap(change.object).metadata.resource_version
            return
        reference = self.world.checker.reference
        state = {r: v for r, v in reference.state_at(version).items() if not self.kinds or r.kind in self.kinds}
        if state != self._listing:
            raise Violation(f"watch: the list at version {version} is not the state at that version")
        self.position = reference.position_after(version)
        self._listing = None

    def _check_next_change(self, change: Change) -> None:
        """Check that changes arrive in order and without gaps."""
        changes = self.world.checker.reference.changes
        while self.position < len(changes):
            index, expected = changes[self.position]
            self.position += 1
            if not filter_by_kinds([(index, expected)], self.kinds):
                continue
            actual = (change.type, ref_of(change.object), unwrap(change.object).metadata.resource_version)
            if actual != (expected.type, expected.ref, index):
                raise Violation(f"watch: {expected.ref} of entry {index} was to come, {actual[1]} of {actual[2]} came")
            return
        raise Violation("watch: a change came that no member has applied")

    def _check_nothing_skipped(self) -> None:
        reference = self.world.checker.reference
        end = reference.position_after(self.version)
        missing = filter_by_kinds(reference.changes[self.position : end], self.kinds)
        if missing:
            raise Violation(f"watch: {missing[0][1].ref} of entry {missing[0][0]} was skipped at {self.version}")

    def has_seen_all(self) -> bool:
        """Return whether the watcher has received every change."""
        reference = self.world.checker.reference
        return self._listing is None and not filter_by_kinds(reference.changes[self.position :], self.kinds)
