"""Who may do what, as functions of what was seen. No clock, no file, no question is in here."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import StrEnum

from hasys.model.copies import ReplicaRecord
from hasys.postgresql.disk import ControlData, MarkerKind, ReplicaMarker
from hasys.postgresql.source import Upstream

STALL_TIMEOUT_SECONDS = 1.0
"""Seconds that a commit waits for a partner which confirms nothing, before that is dropped."""
MAX_LAG_SECONDS = 1.0
"""A copy that has what the primary had written so many seconds ago may become partner."""


class RejoinMethod(StrEnum):
    """How a copy that is down comes to follow."""

    FOLLOW = "follow"
    WAIT = "wait"
    """The primary has not written its new line into its control file, which ``pg_rewind`` reads."""
    REWIND = "rewind"
    CLONE = "copy"


def choose_rejoin_method(control: ControlData | None, marker: ReplicaMarker, upstream: Upstream) -> RejoinMethod:
    """How the copy with these data comes to follow this source, of the same cluster."""
    if control is None or marker.note in (MarkerKind.COPYING, MarkerKind.REWINDING):
        return RejoinMethod.CLONE
    if was_opened_without_hasys(control, marker):
        return RejoinMethod.CLONE  # somebody promoted it without hasys: the number of its line may be used twice
    rewind = RejoinMethod.REWIND if upstream.checkpoint_timeline == upstream.timeline else RejoinMethod.WAIT
    if marker.note is MarkerKind.PRIMARY:
        fork = upstream.forks.get(control.timeline)
        stopped_before_fork = control.is_clean_shutdown and fork is not None and control.checkpoint < fork
        return RejoinMethod.FOLLOW if stopped_before_fork else rewind
    return (
        RejoinMethod.FOLLOW
        if is_ancestor(control.min_recovery_timeline or control.timeline, control.min_recovery_lsn, upstream)
        else rewind
    )


def was_opened_without_hasys(control: ControlData, marker: ReplicaMarker) -> bool:
    """Return whether this data was last written by a primary that hasys did not promote."""
    return control.was_primary and (marker.note is not MarkerKind.PRIMARY or control.timeline > marker.line)


def is_ancestor(timeline: int, position: int, upstream: Upstream) -> bool:
    """Is what a standby has a part of what the source has?"""
    return timeline == upstream.timeline or position <= upstream.forks.get(timeline, -1)


def is_wal_removed(position: int, upstream: Upstream) -> bool:
    """Has the source removed the log that a standby needs next? The file in which a line was left is read under the
    name of the next line."""
    later = sorted((fork, timeline) for timeline, fork in upstream.forks.items() if position < fork)
    if not position or not later:
        return 0 < position < upstream.oldest_lsn
    fork, timeline = later[0]
    if position // upstream.segment_size == fork // upstream.segment_size:
        timeline = later[1][1] if len(later) > 1 else upstream.timeline
    return timeline not in upstream.retained_timelines


def can_modify_data(node: str, record: ReplicaRecord, upstream: Upstream) -> bool:
    """May the files of this copy be changed? Never those of one that may take over, or is about to become partner."""
    return node not in (record.partner, record.primary) and f'"{node}"' not in upstream.standby_names


@dataclass(frozen=True, slots=True)
class StandbyInfo:
    """A row of pg_stat_replication."""

    name: str
    streams: bool
    priority: int
    flushed: int


@dataclass(frozen=True, slots=True)
class WalSample:
    """How far the log was at a time."""

    at: float
    position: int


def sync_candidates(
    standbys: Sequence[StandbyInfo],
    samples: Sequence[WalSample],
    now: float,
    nodes: Sequence[str],
    remote: Collection[str] = (),
) -> list[str]:
    """Which copies may become partner, the nearest first, those at another site last. ``samples``: from old to new."""
    targets = [item.position for item in samples if item.at <= now - MAX_LAG_SECONDS] or [
        item.position for item in samples[:1]
    ]
    caught_up = [
        item for item in standbys if item.streams and item.name in nodes and targets and item.flushed >= targets[-1]
    ]
    return list(
        dict.fromkeys(item.name for item in sorted(caught_up, key=lambda item: (item.name in remote, -item.flushed)))
    )


def have_senders_reloaded(standbys: Sequence[StandbyInfo], sync_standby: str) -> bool:
    """Has every sender read that commits wait for this one alone? Empty: for none."""
    return all((standby.priority == 1) == (standby.name == sync_standby) for standby in standbys) and (
        not sync_standby or any(standby.name == sync_standby for standby in standbys)
    )


@dataclass(frozen=True, slots=True)
class AckStall:
    """Since when commits wait for a partner that confirms nothing new."""

    since: float
    flushed: int

    def has_timed_out(self, now: float) -> bool:
        return now - self.since >= STALL_TIMEOUT_SECONDS


def track_stall(previous: AckStall | None, waiting: bool, flushed: int, now: float) -> AckStall | None:
    """None: it confirms, or nobody waits."""
    if not waiting:
        return None
    return previous if previous is not None and previous.flushed == flushed else AckStall(now, flushed)


@dataclass(frozen=True, slots=True)
class CommitSample:
    """At a primary with a partner."""

    waiting: frozenset[int]
    """Processes whose commits wait."""
    flushed: int
    """What the partner had confirmed, a moment later."""


def unacknowledged_commits(samples: Sequence[CommitSample]) -> frozenset[int]:
    """Processes whose commits ended though the partner confirmed nothing from the first of three looks to the last:
    clients see them, and a takeover would lose them."""
    if len(samples) < 3 or samples[0].flushed != samples[-1].flushed:
        return frozenset()
    return samples[-2].waiting - samples[-1].waiting
