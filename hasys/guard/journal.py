"""What the guard has to report to the store, in one list: kept until the agent has told it, beyond the machine's power.

The list is in the book (:mod:`hasys.guard.plan`), so a report is durable together with what it tells of, and on the
disk (:mod:`hasys.guard.notes`) for the guard of the next boot.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict, dataclass, fields, replace
from typing import Any, TypeAlias, TypeVar

from hasys.guard.fields import is_number
from hasys.model.lines import one_line


@dataclass(frozen=True, slots=True)
class OverrideReport:
    """An oath began or ended."""

    serial: int
    time: float
    """Wall clock."""
    group: str
    epoch: int
    begun: bool
    cause: str
    since: float = 0.0
    """Of an end: when it had begun; 0: not known. The agent that was told of the beginning may not live any more."""
    why: str = ""
    """Of an end: why it had begun."""


@dataclass(frozen=True, slots=True)
class FenceReport:
    """What the guard did, or found after a reset."""

    serial: int
    time: float
    """Wall clock."""
    reason: str
    """Of the catalogue of events."""
    groups: str
    epoch: int
    cause: str


OVERRIDE_REPORT_FIELDS = [field.name for field in fields(OverrideReport)]
"""The order in which the book has them."""
Report: TypeAlias = OverrideReport | FenceReport
ReportT = TypeVar("ReportT", OverrideReport, FenceReport)
MAX_REPORTS = 100
"""The newest are kept."""
MAX_TEXT_CHARS, MAX_LEGACY_TEXT_CHARS = 1000, 4096
"""Characters of a text, and of one that an earlier version wrote: all reports fit into an answer of the guard."""
_MAX_TIMESTAMP = 1 << 32
"""Seconds of the wall clock that still fit everywhere."""


def append(reports: tuple[Report, ...], report: Report) -> tuple[Report, ...]:
    """The reports and a new one, which gets its serial number here."""
    serial = max(int(report.time * 1000), reports[-1].serial + 1 if reports else 0)
    return (*reports, replace(report, serial=serial))[-MAX_REPORTS:]


def merge(reports: Iterable[Report]) -> tuple[Report, ...]:
    """Reports that were found in several places, each once."""
    return tuple(sorted({(type(r), r.serial): r for r in reports}.values(), key=lambda r: r.serial))[-MAX_REPORTS:]


def drop_acknowledged(reports: tuple[Report, ...], kind: type[Report], serial: int) -> tuple[Report, ...]:
    """Those that the store does not know yet: it knows all of this kind up to the serial number."""
    return tuple(r for r in reports if not isinstance(r, kind) or r.serial > serial)


def to_json(reports: Iterable[Report], kind: type[Report]) -> list[dict[str, Any]]:
    """All of this kind: to the agent and on the disk."""
    return [asdict(r) for r in reports if isinstance(r, kind)]


def from_json(value: object, kind: type[ReportT]) -> tuple[ReportT, ...]:
    """Those that can be passed on; any other would stand in the way of the next ones."""
    items = value if isinstance(value, list) else []
    return tuple(report for raw in items if (report := _parse_report(raw, kind)) is not None)


def _parse_report(raw: object, kind: type[ReportT]) -> ReportT | None:
    values: dict[str, Any] = (
        {f.name: raw[f.name] for f in fields(kind) if f.name in raw} if isinstance(raw, dict) else {}
    )
    if not all(_VALIDATORS[str(f.type)](values[f.name]) for f in fields(kind) if f.name in values):
        return None
    values = {name: normalize_text(value) if isinstance(value, str) else value for name, value in values.items()}
    try:
        return kind(**values)
    except TypeError:  # something is missing
        return None


def normalize_text(text: str) -> str:
    """A text as every report has it."""
    return one_line(text)[:MAX_TEXT_CHARS]


_VALIDATORS: Mapping[str, Callable[[Any], bool]] = {
    "int": is_number,
    "bool": lambda value: isinstance(value, bool),
    "float": lambda value: isinstance(value, int | float) and 0 <= value < _MAX_TIMESTAMP,
    "str": lambda value: isinstance(value, str) and len(value) <= MAX_LEGACY_TEXT_CHARS and value.isprintable(),
}
