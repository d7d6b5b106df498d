"""Keep the events that this node has observed until a leader has committed them, which can take days.

An event that is not committed at once is saved in the data directory, so that it outlasts the agent and a reboot.
"""

import logging
import math
import secrets
from collections.abc import Callable, Collection, Iterable
from itertools import islice
from pathlib import Path

import anyio

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.config.state import records
from hasys.reconciler.state_sender_base import ChangeSender
from hasys.util.async_commands import run_abandonable
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

log = logging.getLogger(__name__)

MAX_EVENTS, KEPT_FIRST_EVENTS = 1_000, 100
"""If there are more events, the oldest are dropped, except for the first ones, which tell how it all began."""
SAVE_AFTER_SECONDS = 0.5
"""A leader commits an event sooner, so that a healthy cluster never writes the file."""
SAVE_RETRY_SECONDS = 5.0
MAX_AGE_SECONDS = 3600.0
"""An older event keeps the time of this node's clock, which users have already seen."""
WRONG_DATE_SECONDS = 86_400.0
"""A larger step of the clock corrects the date. A smaller one may only be the end of a pause of the machine."""


class EventOutbox(ChangeSender):
    """The uncommitted events, oldest first. Without a ``path``, they are kept only in memory."""

    def __init__(self, path: Path | None, wall_clock: Callable[[], float]) -> None:
        super().__init__("cannot save the uncommitted events", SAVE_AFTER_SECONDS)
        self._path, self._wall_clock = path, wall_clock
        self._events: dict[str, pb.Event] = {}
        self._observed_at: dict[str, float] = {}
        """The time of each event on the event loop's clock, unless an earlier agent observed it."""
        self._saved: dict[str, int] = {}
        """The date of each event in the file, in seconds since 1970."""
        self._is_loaded = False
        self._has_save_failed = False
        self._progress = anyio.Event()
        self._lock = anyio.Lock()

    def __len__(self) -> int:
        return len(self._events)

    def add(self, event: pb.Event, age: float | None = 0.0) -> None:
        """Queue an event that happened ``age`` seconds ago, or at an unknown age, unless its ID is already queued."""
        event.id = event.id or secrets.token_hex(8)
        if self._events.setdefault(event.id, event) is event and age is not None:
            self._observed_at[event.id] = anyio.current_time() - age
        if len(self._events) > MAX_EVENTS:
            self.remove([next(islice(self._events.values(), KEPT_FIRST_EVENTS, None))])
        self.schedule_send()

    def list_events(self) -> Collection[pb.Event]:
        """Return the events. They must not be modified."""
        self._correct_dates()
        return self._events.values()

    def take_batch(self, size: int) -> tuple[pb.Event, ...]:
        """Return copies of the oldest events with their ages, from which the leader dates them on its own clock."""
        self._correct_dates()
        now, batch = anyio.current_time(), store_pb2.Observation(events=islice(self._events.values(), size)).events
        for event in batch:
            if (age := now - self._observed_at.get(event.id, -math.inf)) < MAX_AGE_SECONDS:
                event.age.CopyFrom(duration(round(age, 6)))
        return tuple(batch)

    def remove(self, events: Iterable[pb.Event]) -> None:
        for event in events:
            self._events.pop(event.id, None)
            self._observed_at.pop(event.id, None)
        if self._saved:
            self.schedule_send()
        self._notify()

    async def wait_until_safe(self, events: Collection[pb.Event]) -> None:
        """Return once each of these events is committed or saved."""
        while any(event.id in self._events and event.id not in self._saved for event in events):
            await self._progress.wait()

    async def load(self) -> None:
        """Queue the events that an earlier agent has saved. Nothing is saved before."""
        async with self._lock:
            if self._path is None or self._is_loaded:
                return
            try:
                saved = await run_abandonable(read, self._path)
            except (OSError, records.Damaged) as error:  # The notice of the damage becomes an event.
                log.warning("%s: cannot read the uncommitted events: %s", self._path, error)
                saved = []
            self._events = {event.id: event for event in saved} | self._events
            self._saved, self._is_loaded = {event.id: event.time.seconds for event in saved}, True

    async def save(self) -> None:
        """Bring the file up to date. May raise ``OSError``."""
        await self.load()
        async with self._lock:
            self._correct_dates()
            events = dict(self._events)
            dates = {key: event.time.seconds for key, event in events.items()}
            if self._path is not None and dates != self._saved:
                await run_abandonable(write, self._path, events.values())
                self._saved = dates
                self._notify()

    def _correct_dates(self) -> None:
        """Date this agent's events again if the clock has been set since, as it is after a boot with a dead battery."""
        if not self._observed_at:
            return
        offset = self._wall_clock() - anyio.current_time()
        for key, observed_at in self._observed_at.items():
            if abs(observed_at + offset - self._events[key].time.seconds) > WRONG_DATE_SECONDS:
                self._events[key].time.FromNanoseconds(round((observed_at + offset) * 1e9))
                self.schedule_send()

    async def _send(self) -> None:
        due_at = anyio.current_time() - SAVE_AFTER_SECONDS
        if not self._saved and all(self._observed_at.get(key, due_at) > due_at for key in self._events):
            if self._events:
                self.schedule_send()
            return
        try:
            await self.save()
            self._has_save_failed = False
        except OSError as error:
            if not self._has_save_failed:
                log.warning("%s: cannot save the uncommitted events: %s", self._path, error.strerror)
            self._has_save_failed = True
            await anyio.sleep(SAVE_RETRY_SECONDS)
            self.schedule_send()

    def _notify(self) -> None:
        progress, self._progress = self._progress, anyio.Event()
        progress.set()


def read(path: Path) -> list[pb.Event]:
    """Return the saved events. Raise ``OSError`` or ``records.Damaged``."""
    saved = records.read(path, store_pb2.Observation.FromString, is_writer=True)
    return [] if saved is None else [*saved.events]


def write(path: Path, events: Collection[pb.Event]) -> None:
    if events:
        path.parent.mkdir(parents=True, exist_ok=True)
        records.write(path, store_pb2.Observation(events=events).SerializeToString())
    else:
        records.remove(path)
