"""Parse points in time on the command line, such as ``06:00``, ``2026-12-24 06:00`` or ``2h``.

Times are interpreted by this machine's clock and time zone.
"""

import re
from datetime import UTC, datetime, timedelta
from typing import Any

import click
from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema.protobuf_time_conversion import parse_duration, seconds
from hasys.model.coded_messages import msg

_TIME_OF_DAY = re.compile(r"([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?", re.ASCII)
FORMAT_HINT = msg("cli.time_formats", "use a value such as 06:00, 2h or '2026-12-24 06:00'")


class TimeParam(click.ParamType[datetime]):
    """A click parameter type for a point in time.

    With ``future``, a time of day means its next occurrence, and a duration counts forward from now. Otherwise a time
    of day means its last occurrence, and a duration counts backward.
    """

    name = "time"

    def __init__(self, *, future: bool) -> None:
        self._future = future

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> datetime:
        """Convert the value to a ``datetime``. Raise ``BadParameter`` if it is not a valid time."""
        if isinstance(value, datetime):
            return value
        parsed = parse_time_argument(str(value).strip(), datetime.now(UTC).astimezone(), future=self._future)
        if parsed is None:
            self.fail(
                msg("cli.invalid_time", "invalid time {value!r}; {advice}", value=value, advice=FORMAT_HINT), param, ctx
            )
        return parsed


def parse_time_argument(text: str, now: datetime, *, future: bool) -> datetime | None:
    """Return the point in time that ``text`` denotes, or None if it is invalid."""
    try:
        if matched := _TIME_OF_DAY.fullmatch(text):
            return _resolve_time_of_day(now, [int(part or 0) for part in matched.groups()], future=future)
        if text[-1:] in ("s", "m", "h"):
            offset = timedelta(seconds=seconds(parse_duration(text)))
            return now + offset if future else now - offset
        parsed = datetime.fromisoformat(text)
    except ValueError, OverflowError:
        return None
    return parsed if parsed.tzinfo is not None else parsed.astimezone()


def _resolve_time_of_day(now: datetime, parts: list[int], *, future: bool) -> datetime:
    """Return the next or the last occurrence of a time of day.

    The calculation uses local wall-clock time, so it stays correct across a daylight saving change.
    """
    naive = now.replace(tzinfo=None)
    result = naive.replace(hour=parts[0], minute=parts[1], second=parts[2], microsecond=0)
    if future and result <= naive:
        result += timedelta(days=1)
    if not future and result > naive:
        result -= timedelta(days=1)
    return result.astimezone()


def to_timestamp(moment: datetime) -> Timestamp:
    result = Timestamp()
    result.FromDatetime(moment)
    return result
