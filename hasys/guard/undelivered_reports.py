"""The reports that the guard has for the store, which survive a power failure until the agent has delivered them.

The list of reports is part of the persistent state (:mod:`hasys.guard.state_file`), so a report is saved atomically
with the change that it describes. It is also written to the crash log on disk (:mod:`hasys.guard.crash_log`) for the
guard of the next boot. The field names of the report classes are JSON keys.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import fields, replace
from typing import Any

from hasys.guard.json_fields import is_bounded_integer, message_codes_field, restore_message_codes
from hasys.model.log_format import escape_to_one_line
from hasys.model.value_class import value_class


@value_class
class OverrideReport:
    """A report that a quorum override started or ended."""

    serial: int
    time: float
    """The wall-clock time of the event."""
    group: str
    epoch: int
    begun: bool
    cause: str
    since: float = 0.0
    """In the report of an end, the time at which the override started, or 0 if it is unknown.

    It is repeated here because the agent that reported the start may no longer be running.
    """
    why: str = ""
    """In the report of an end, the reason for which the override was started."""
    adopted: bool = False
    """In the report of an end, whether the leader took the group over while it kept running."""


@value_class
class FenceReport:
    """A report of what the guard did during a fence, or of what it found after a reset."""

    serial: int
    time: float
    """The wall-clock time of the event."""
    reason: str
    """An event reason from the event catalog."""
    groups: str
    epoch: int
    cause: str


OVERRIDE_REPORT_FIELDS = [field.name for field in fields(OverrideReport)]
"""The order of the fields of an override report in the state file. Add new fields only at the end."""
type Report = OverrideReport | FenceReport
MAX_REPORTS = 100
"""The number of reports that are retained, newest first."""
MAX_TEXT_CHARS, MAX_LEGACY_TEXT_CHARS = 1000, 4096
"""The maximum length of a text, and of a text that an earlier version wrote.

The limit ensures that all reports fit into one reply of the guard.
"""
_MAX_TIMESTAMP = 1 << 32
"""The limit for wall-clock times in seconds, below which a time fits into every format that carries it."""


def append(reports: tuple[Report, ...], report: Report) -> tuple[Report, ...]:
    """Return the reports with ``report`` appended under a new serial number."""
    serial = max(int(report.time * 1000), reports[-1].serial + 1 if reports else 0)
    return (*reports, replace(report, serial=serial))[-MAX_REPORTS:]


def merge(reports: Iterable[Report]) -> tuple[Report, ...]:
    """Return the reports from several sources in order and without duplicates."""
    return tuple(sorted({(type(r), r.serial): r for r in reports}.values(), key=lambda r: r.serial))[-MAX_REPORTS:]


def drop_acknowledged(reports: tuple[Report, ...], kind: type[Report], serial: int) -> tuple[Report, ...]:
    """Return the reports without those of this kind up to ``serial``, which the store has received."""
    return tuple(r for r in reports if not isinstance(r, kind) or r.serial > serial)


def to_json(reports: Iterable[Report], kind: type[Report]) -> list[dict[str, Any]]:
    """Return the reports of this kind as JSON, for the agent and for the files on disk."""
    return [_report_to_json(r) for r in reports if isinstance(r, kind)]


def _report_to_json(report: Report) -> dict[str, Any]:
    values = {field.name: getattr(report, field.name) for field in fields(report)}
    return values | message_codes_field(*(value for value in values.values() if isinstance(value, str)))


def from_json[ReportT: (OverrideReport, FenceReport)](value: object, kind: type[ReportT]) -> tuple[ReportT, ...]:
    """Parse the valid reports and skip the others, which would block the delivery of later reports."""
    items = value if isinstance(value, list) else []
    return tuple(report for raw in items if (report := _parse_report(raw, kind)) is not None)


def _parse_report[ReportT: (OverrideReport, FenceReport)](raw: object, kind: type[ReportT]) -> ReportT | None:
    if not isinstance(raw, dict):
        return None
    values: dict[str, Any] = {f.name: raw[f.name] for f in fields(kind) if f.name in raw}
    if not all(_VALIDATORS[f.type](values[f.name]) for f in fields(kind) if f.name in values):
        return None
    values = {
        name: normalize_text(restore_message_codes(value, raw)) if isinstance(value, str) else value
        for name, value in values.items()
    }
    try:
        return kind(**values)
    except TypeError:  # a required field is missing
        return None


def normalize_text(text: str) -> str:
    """Return the text as a report stores it: on one line and with a bounded length."""
    return escape_to_one_line(text)[:MAX_TEXT_CHARS]


_VALIDATORS: Mapping[object, Callable[[Any], bool]] = {
    int: is_bounded_integer,
    bool: lambda value: isinstance(value, bool),
    float: lambda value: isinstance(value, int | float) and 0 <= value < _MAX_TIMESTAMP,
    str: lambda value: isinstance(value, str) and len(value) <= MAX_LEGACY_TEXT_CHARS and value.isprintable(),
}
