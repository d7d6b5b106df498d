"""Who may do what, as functions of what was seen. No clock, no file, no question is in here."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import StrEnum

from hasys.model.copies import Copies
from hasys.postgresql.disk import Control, Note, Remark
from hasys.postgresql.source import Source

LOSS = 1.0
"""Seconds that a commit waits for a partner which confirms nothing, before that is dropped."""
NEAR = 1.0
"""A copy that has what the primary had written so many seconds ago may become partner."""


class Way(StrEnum):
    """How a copy that is down comes to follow."""

    FOLLOW = "follow"
    WAIT = "wait"
    """The primary has not written its new line into its control file, which ``pg_rewind`` reads."""
    REWIND = "rewind"
    COPY = "copy"


def way(disk: Control | None, note: Remark, source: Source) -> Way:
    """How the copy with these data comes to follow this source, of the same cluster."""
    if disk is None or note.note in (Note.COPYING, Note.REWINDING):
        return Way.COPY
    if was_opened_without_hasys(disk, note):
        return Way.COPY  # somebody promoted it without hasys: the number of its line may be used twice
    rewind = Way.REWIND if source.settled == source.line else Way.WAIT
    if note.note is Note.PRIMARY:
        fork = source.forks.get(disk.line)
        in_order = disk.in_order and fork is not None and disk.checkpoint < fork
        return Way.FOLLOW if in_order else rewind
    return Way.FOLLOW if follows(disk.reached_line or disk.line, disk.reached, source) else rewind


def was_opened_without_hasys(disk: Control, note: Remark) -> bool:
    """Return whether this data was last written by a primary that hasys did not promote."""
    return disk.was_open and (note.note is not Note.PRIMARY or disk.line > note.line)


def follows(line: int, reached: int, source: Source) -> bool:
    """Is what a standby has a part of what the source has?"""
    return line == source.line or reached <= source.forks.get(line, -1)


def log_is_gone(reached: int, source: Source) -> bool:
    """Has the source removed the log that a standby needs next? The file in which a line was left is read under the
    name of the next line."""
    later = sorted((fork, line) for line, fork in source.forks.items() if reached < fork)
    if not reached or not later:
        return 0 < reached < source.oldest
    fork, line = later[0]
    if reached // source.segment == fork // source.segment:
        line = later[1][1] if len(later) > 1 else source.line
    return line not in source.kept


def may_touch(node: str, record: Copies, source: Source) -> bool:
    """May the files of this copy be changed? Never those of one that may take over, or is about to become partner."""
    return node not in (record.partner, record.primary) and f'"{node}"' not in source.names


@dataclass(frozen=True, slots=True)
class Standby:
    """A row of pg_stat_replication."""

    name: str
    streams: bool
    priority: int
    flushed: int


@dataclass(frozen=True, slots=True)
class Written:
    """How far the log was at a time."""

    at: float
    position: int


def candidates(
    standbys: Sequence[Standby], written: Sequence[Written], now: float, nodes: Sequence[str], far: Collection[str] = ()
) -> list[str]:
    """Which copies may become partner, the nearest first, those at another site last. ``written``: from old to new."""
    old = [one.position for one in written if one.at <= now - NEAR] or [one.position for one in written[:1]]
    near = [one for one in standbys if one.streams and one.name in nodes and old and one.flushed >= old[-1]]
    return list(dict.fromkeys(one.name for one in sorted(near, key=lambda one: (one.name in far, -one.flushed))))


def all_read(standbys: Sequence[Standby], partner: str) -> bool:
    """Has every sender read that commits wait for this one alone? Empty: for none."""
    return all((one.priority == 1) == (one.name == partner) for one in standbys) and (
        not partner or any(one.name == partner for one in standbys)
    )


@dataclass(frozen=True, slots=True)
class Silence:
    """Since when commits wait for a partner that confirms nothing new."""

    since: float
    flushed: int

    def lasts(self, now: float) -> bool:
        return now - self.since >= LOSS


def silence(before: Silence | None, waiting: bool, flushed: int, now: float) -> Silence | None:
    """None: it confirms, or nobody waits."""
    if not waiting:
        return None
    return before if before is not None and before.flushed == flushed else Silence(now, flushed)


@dataclass(frozen=True, slots=True)
class Look:
    """At a primary with a partner."""

    waiting: frozenset[int]
    """Processes whose commits wait."""
    flushed: int
    """What the partner had confirmed, a moment later."""


def gave_up(looks: Sequence[Look]) -> frozenset[int]:
    """Processes whose commits ended though the partner confirmed nothing from the first of three looks to the last:
    clients see them, and a takeover would lose them."""
    if len(looks) < 3 or looks[0].flushed != looks[-1].flushed:
        return frozenset()
    return looks[-2].waiting - looks[-1].waiting
