"""Between protobuf's values and ours: durations in seconds and in manifest spelling, timestamps, the timing model."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import fields
from datetime import UTC, datetime
from decimal import Decimal
from functools import lru_cache

from google.protobuf.duration_pb2 import Duration
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.model.timing import LEGACY_PROFILES, InvalidTiming, Timing, resolve_profile
from hasys.v1 import objects_pb2 as pb

_UNITS = {"ms": 1_000_000, "s": 1_000_000_000, "m": 60_000_000_000, "h": 3_600_000_000_000}
"""Nanoseconds per unit."""
_DURATION_TERM = re.compile(r"(\d{1,12}(?:\.\d{1,9})?)(ms|s|m|h)")
_DURATION = re.compile(rf"(?:{_DURATION_TERM.pattern})+", re.ASCII)
_MAX_DURATION_NS = 315_576_000_000 * 1_000_000_000
"""Nanoseconds: the largest value that google.protobuf.Duration allows."""


def seconds(value: Duration) -> float:
    return nanoseconds(value) / 1e9  # the sum of both parts could differ from what was written, in the last digit


def nanoseconds(value: Duration) -> int:
    return value.seconds * 1_000_000_000 + value.nanos


def duration(value: float) -> Duration:
    return _from_nanoseconds(round(value * 1e9))


def parse_duration(text: str) -> Duration:
    """``500ms``, ``1.5s``, ``2m``, ``1h``, ``1m30s``. Raises ValueError with what is wrong and how to mend it."""
    if not _DURATION.fullmatch(text):
        if re.fullmatch(r"\d+(\.\d+)?", text, re.ASCII):
            raise ValueError(f"{text!r} has no unit: write {text}s or {text}ms")
        raise ValueError(f"{text[:40]!r} is no duration: write it like 500ms, 1.5s, 2m or 1h")
    total = int(sum(Decimal(number) * _UNITS[unit] for number, unit in _DURATION_TERM.findall(text)))
    if total > _MAX_DURATION_NS:
        raise ValueError(f"{text!r} is too long")
    return _from_nanoseconds(total)


def format_duration(value: Duration) -> str:
    """A duration in manifest spelling: ``500ms``, ``1.5s``, ``60s``, ``2m``, ``1h``. ``parse_duration`` undoes it."""
    return _format_nanoseconds(nanoseconds(value))


@lru_cache(maxsize=256)
def _format_nanoseconds(total: int) -> str:
    sign, total = ("-", -total) if total < 0 else ("", total)
    if total and total % _UNITS["h"] == 0:
        return f"{sign}{total // _UNITS['h']}h"
    if total > _UNITS["m"] and total % _UNITS["m"] == 0:
        return f"{sign}{total // _UNITS['m']}m"
    unit = "ms" if 0 < total < _UNITS["s"] else "s"
    number = format(Decimal(total) / _UNITS[unit], "f")
    if "." in number:
        number = number.rstrip("0").rstrip(".")
    return f"{sign}{number}{unit}"


def now() -> Timestamp:
    """The wall clock, for display only: never compared, never waited for."""
    return _timestamp(time.time_ns())


def _timestamp(total: int) -> Timestamp:
    secs, nanos = divmod(total, 1_000_000_000)
    return Timestamp(seconds=secs, nanos=nanos)


class EventClock:
    """The wall clock for records whose differences are read: within a burst it runs like the monotonic clock, whatever
    is done to the wall clock meanwhile. ``wall`` and ``monotonic`` give nanoseconds."""

    IDLE_NS = 60 * 10**9
    """Nanoseconds between two stamps after which the next one follows the wall clock anew."""
    MAX_BURST_NS = 3600 * 10**9
    """The same after the last time that it did: bursts without end."""

    def __init__(
        self, wall: Callable[[], int] = time.time_ns, monotonic: Callable[[], int] = time.monotonic_ns
    ) -> None:
        self._wall, self._monotonic = wall, monotonic
        self._offset = self._last = self._synced_at = -self.MAX_BURST_NS

    def next(self) -> Timestamp:
        now = self._monotonic()
        if now - self._last >= self.IDLE_NS or now - self._synced_at >= self.MAX_BURST_NS:
            self._offset, self._synced_at = self._wall() - now, now
        self._last = now
        return _timestamp(now + self._offset)


_EVENT_CLOCK = EventClock()


def event_time() -> Timestamp:
    """The time for an event: of this process's :class:`EventClock`."""
    return _EVENT_CLOCK.next()


def format_time(value: Timestamp) -> str:
    """RFC 3339 in UTC, with milliseconds."""
    try:
        moment = datetime.fromtimestamp(value.seconds, UTC)
    except (ValueError, OverflowError, OSError):
        return "0001-01-01T00:00:00Z"
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{value.nanos // 1_000_000:03d}Z"


def timing_of(spec: pb.ClusterSpec) -> Timing:
    """The checked timing of a stored cluster. Raises ``InvalidTiming``."""
    return resolve_profile(spec.profile or "default", _timing_overrides(spec), LEGACY_PROFILES)


def _timing_overrides(spec: pb.ClusterSpec) -> dict[str, float]:
    return {field.name: seconds(value) for field, value in spec.timing.ListFields()}


def requested_timing(spec: pb.ClusterSpec) -> Timing:
    """What somebody means who chooses this now: this version's profile under his figures. Raises ``InvalidTiming``."""
    return resolve_profile(spec.profile or "default", _timing_overrides(spec)).check_new()


def expand_timing(spec: pb.ClusterSpec, stored: pb.ClusterSpec | None) -> None:
    """Write every timing out, before it is stored: what the name of a profile stands for may change with the version,
    and members of two versions must read the same. Who changes the name alone means the new profile's timings. What
    contradicts itself is left as it is, for the validation to refuse."""
    if stored is not None and spec.profile != stored.profile and spec.timing == stored.timing:
        spec.ClearField("timing")
    with suppress(InvalidTiming):
        spec.timing.CopyFrom(timing_message(requested_timing(spec)))


def timing_message(timing: Timing) -> pb.Timing:
    names = [field.name for field in fields(timing)]
    return pb.Timing(**{field: duration(getattr(timing, field)) for field in names})


def _from_nanoseconds(total: int) -> Duration:
    secs, nanos = divmod(abs(total), 1_000_000_000)
    return Duration(seconds=secs, nanos=nanos) if total >= 0 else Duration(seconds=-secs, nanos=-nanos)
