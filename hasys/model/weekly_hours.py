"""Weekly time windows, such as the hours of a notification rule or of a verification."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from zoneinfo import ZoneInfo

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

DAYS_PER_WEEK = 7


@dataclass(frozen=True, slots=True)
class WeeklyHours:
    """A window of local time, which therefore follows daylight saving time."""

    days: tuple[int, ...] = ()
    """The days on which the window begins, from 1 for Monday. If empty, all days."""
    begin: str = ""
    end: str = ""
    """A time before ``begin`` is on the next day."""
    time_zone: str = ""
    """If empty, the time zone of this machine."""

    def includes(self, now: float) -> bool:
        """Return whether a Unix time is within the window."""
        local_time = datetime.fromtimestamp(now, get_time_zone(self.time_zone) if self.time_zone else None)
        begin, end = parse_time_of_day(self.begin or "00:00"), parse_time_of_day(self.end or "24:00")
        minute = local_time.hour * 60 + local_time.minute
        if begin < end:
            return begin <= minute < end and self._begins_on(local_time)
        return (minute >= begin and self._begins_on(local_time)) or (
            minute < end and self._begins_on(local_time - timedelta(days=1))
        )

    def _begins_on(self, local_time: datetime) -> bool:
        return not self.days or local_time.isoweekday() in self.days

    def find_problems(self) -> Iterator[tuple[str, str]]:
        """Yield the name of each invalid field, as written in a manifest, and what is wrong with it."""
        minutes = []
        for name, text in (("begin", self.begin or "00:00"), ("end", self.end or "24:00")):
            try:
                minutes.append(parse_time_of_day(text))
            except Refused as error:
                yield name, str(error)
        if len(minutes) == 2 and minutes[0] - minutes[1] in (0, 24 * 60):
            yield "end", msg("hours.empty", "begin and end are equal; omit both for the whole day")
        if any(not 1 <= day <= DAYS_PER_WEEK for day in self.days):
            yield "days", msg("hours.days_invalid", "days must be 1 (Monday) to 7 (Sunday)")
        try:
            check_time_zone(self.time_zone)
        except Refused as error:
            yield "timeZone", str(error)


@lru_cache(maxsize=64)
def get_time_zone(name: str) -> tzinfo:
    """Return the named time zone, or UTC if this machine lacks it. Work at the wrong hour is better than none."""
    try:
        return ZoneInfo(name) if name else UTC
    except ValueError, OSError, KeyError:  # KeyError: the zone is not installed
        return UTC


def check_time_zone(name: str) -> None:
    """Raise ``Refused`` if this machine does not know the time zone. An empty name is valid."""
    if name and get_time_zone(name) is UTC:
        raise Refused(
            msg(
                "notification_rule.time_zone_unknown",
                "unknown time zone {text!r}; use a name such as Asia/Seoul",
                text=name[:64],
            )
        )


def parse_time_of_day(text: str) -> int:
    """Convert a time such as ``08:00`` to minutes since midnight. Raises ``Refused``."""
    hour, colon, minute = text.partition(":")
    if colon and hour.isdecimal() and minute.isdecimal() and text.isascii() and len(minute) == 2 and len(hour) <= 2:
        total = int(hour) * 60 + int(minute)
        if total <= 24 * 60 and int(minute) < 60:
            return total
    raise Refused(
        msg("notification_rule.time_invalid", "{text!r} is not a valid time; use a time such as 08:00", text=text[:16])
    )
