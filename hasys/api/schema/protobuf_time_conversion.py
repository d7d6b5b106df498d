"""Conversions between protobuf and Python values: durations, timestamps and the timing model."""

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import fields
from datetime import UTC, datetime
from decimal import Decimal
from functools import cache, lru_cache

from google.protobuf.descriptor import Descriptor
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.model.detection import DERIVED_FIELDS, Detection
from hasys.model.durations import UNITS, parse_nanoseconds
from hasys.model.timing import LEGACY_PROFILES, InvalidTiming, Timing, resolve_profile
from hasys.v1 import api_pb2, rules_pb2
from hasys.v1 import objects_pb2 as pb


def seconds(value: Duration) -> float:
    return nanoseconds(value) / 1e9  # adding the two fields as floats could change the last digit


def duration_field_seconds(message: Message, name: str) -> float:
    """Return a duration field in seconds. An unset field has its schema default, or 0 if there is none."""
    return seconds(getattr(message, name)) if message.HasField(name) else _default_seconds(message.DESCRIPTOR, name)


@cache
def _default_seconds(descriptor: Descriptor, name: str) -> float:
    options = descriptor.fields_by_name[name].GetOptions()
    return seconds(parse_duration(options.Extensions[rules_pb2.rule].default_value or "0s"))


def nanoseconds(value: Duration | Timestamp) -> int:
    return value.seconds * 1_000_000_000 + value.nanos


def duration(value: float) -> Duration:
    return _duration_from_nanoseconds(round(value * 1e9))


def parse_duration(text: str) -> Duration:
    """Parse a duration such as ``500ms``, ``1.5s``, ``2m``, ``1h`` or ``1m30s``.

    Raise ``ValueError`` with the problem and the fix if the text is invalid.
    """
    return _duration_from_nanoseconds(parse_nanoseconds(text))


def format_duration(value: Duration) -> str:
    """Format a duration as in a manifest, such as ``500ms``, ``60s`` or ``2m``.

    :func:`parse_duration` is the inverse.
    """
    return _format_nanoseconds(nanoseconds(value))


@lru_cache(maxsize=256)
def _format_nanoseconds(total: int) -> str:
    sign, total = ("-", -total) if total < 0 else ("", total)
    if total and total % UNITS["h"] == 0:
        return f"{sign}{total // UNITS['h']}h"
    if total > UNITS["m"] and total % UNITS["m"] == 0:
        return f"{sign}{total // UNITS['m']}m"
    unit = "ms" if 0 < total < UNITS["s"] else "s"
    number = format(Decimal(total) / UNITS[unit], "f")
    if "." in number:
        number = number.rstrip("0").rstrip(".")
    return f"{sign}{number}{unit}"


def now() -> Timestamp:
    """Return the wall-clock time. It is for display only and must not be compared or waited for."""
    return _timestamp_from_nanoseconds(time.time_ns())


def _timestamp_from_nanoseconds(total: int) -> Timestamp:
    secs, nanos = divmod(total, 1_000_000_000)
    return Timestamp(seconds=secs, nanos=nanos)


class EventClock:
    """A wall clock for records whose time differences matter.

    During a burst of timestamps it advances with the monotonic clock, even if the wall clock is stepped. The ``wall``
    and ``monotonic`` functions return nanoseconds.
    """

    IDLE_NS = 60 * 10**9
    """The gap between two timestamps after which the clock is synchronized with the wall clock again."""
    MAX_BURST_NS = 3600 * 10**9
    """The longest time between two synchronizations, which bounds the drift during an endless burst."""

    def __init__(
        self, wall: Callable[[], int] = time.time_ns, monotonic: Callable[[], int] = time.monotonic_ns
    ) -> None:
        self._wall, self._monotonic = wall, monotonic
        self._offset = self._last = self._synced_at = -self.MAX_BURST_NS

    def next_timestamp(self) -> Timestamp:
        now = self._monotonic()
        if now - self._last >= self.IDLE_NS or now - self._synced_at >= self.MAX_BURST_NS:
            self._offset, self._synced_at = self._wall() - now, now
        self._last = now
        return _timestamp_from_nanoseconds(now + self._offset)


_EVENT_CLOCK = EventClock()


def event_time() -> Timestamp:
    """Return the timestamp for an event, from this process's :class:`EventClock`."""
    return _EVENT_CLOCK.next_timestamp()


def format_time(value: Timestamp) -> str:
    """Format a timestamp as RFC 3339 in UTC, with milliseconds."""
    try:
        moment = datetime.fromtimestamp(value.seconds, UTC)
    except ValueError, OverflowError, OSError:
        return "0001-01-01T00:00:00Z"
    return f"{moment:%Y-%m-%dT%H:%M:%S}.{value.nanos // 1_000_000:03d}Z"


def timing_of(spec: pb.ClusterSpec) -> Timing:
    """Return the validated timing of a stored cluster. Raise ``InvalidTiming`` if it is inconsistent."""
    return resolve_profile(spec.profile or "default", _timing_overrides(spec), LEGACY_PROFILES)


def _timing_overrides(spec: pb.ClusterSpec) -> dict[str, float]:
    return {field.name: seconds(value) for field, value in spec.timing.ListFields()}


def detection_of(message: pb.ClusterSpec | api_pb2.ClusterView) -> Detection | None:
    """Return the heartbeat interval and the number of misses of a cluster, or None if the profile applies."""
    detection = message.detection
    return Detection(seconds(detection.interval), detection.misses) if message.HasField("detection") else None


def detection_to_proto(detection: Detection | None) -> pb.Detection | None:
    if detection is None:
        return None
    return pb.Detection(interval=duration(detection.interval), misses=detection.misses)


def requested_timing(spec: pb.ClusterSpec, policy: str = "") -> Timing:
    """Return the timing settings, such as the lease TTL, that a newly submitted cluster spec requests.

    They are this version's values for the named profile, with the spec's overrides and its detection setting.
    ``policy`` is the two-node policy, if any.

    Raise ``InvalidTiming`` if it is inconsistent.
    """
    profile, overrides = spec.profile or "default", _timing_overrides(spec)
    if (detection := detection_of(spec)) is None:
        return resolve_profile(profile, overrides).check_new_values()
    others = {name: value for name, value in overrides.items() if name not in DERIVED_FIELDS}
    return detection.derive_timing(resolve_profile(profile, {}), policy, others)


def expand_timing(spec: pb.ClusterSpec, stored: pb.ClusterSpec | None) -> None:
    """Write every timing value, such as the lease TTL, explicitly into the cluster spec before it is stored.

    The meaning of a profile name may change between versions, and members of different versions must read the same
    values. A spec that changes only the profile name gets the new profile's values. Inconsistent values are left
    unchanged for validation to refuse.
    """
    if stored is not None and spec.profile != stored.profile and spec.timing == stored.timing:
        spec.ClearField("timing")
    with suppress(InvalidTiming):
        spec.timing.CopyFrom(timing_to_proto(requested_timing(spec)))


def timing_to_proto(timing: Timing) -> pb.Timing:
    names = [field.name for field in fields(timing)]
    return pb.Timing(**{field: duration(getattr(timing, field)) for field in names})


def _duration_from_nanoseconds(total: int) -> Duration:
    secs, nanos = divmod(abs(total), 1_000_000_000)
    return Duration(seconds=secs, nanos=nanos) if total >= 0 else Duration(seconds=-secs, nanos=-nanos)


def format_elapsed(span: Duration) -> str:
    """Return a duration rounded to milliseconds, or to microseconds if it is shorter than that.

    A duration of zero means that it is unknown, and yields "".
    """
    total = nanoseconds(span)
    step = 1_000_000 if total >= 1_000_000 else 1_000
    rounded = Duration()
    rounded.FromNanoseconds(round(total / step) * step)
    return format_duration(rounded) if total else ""
