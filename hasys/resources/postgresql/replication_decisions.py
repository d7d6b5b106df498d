"""The replication decisions, as pure functions of observed state. The module uses no clock, file or query."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import StrEnum

from hasys.model.database_replica_record import ReplicaRecord
from hasys.resources.postgresql.control_data import ControlData, ReplicaMarker, ReplicaMarkerKind
from hasys.resources.postgresql.remote_primary_queries import UpstreamState

STALL_TIMEOUT_SECONDS = 1.0
"""The time that commits wait for a synchronous standby that acknowledges nothing, before it is dropped."""
MAX_LAG_SECONDS = 1.0
"""A standby may become synchronous if it has all WAL that the primary had written this long ago."""


class RejoinMethod(StrEnum):
    """The way in which a stopped replica becomes a standby of the primary."""

    FOLLOW = "follow"
    WAIT = "wait"
    """Wait until the primary has written its new timeline to its control file, which ``pg_rewind`` reads."""
    REWIND = "rewind"
    CLONE = "copy"


def choose_rejoin_method(control: ControlData | None, marker: ReplicaMarker, upstream: UpstreamState) -> RejoinMethod:
    """Return how a replica with this data can follow ``upstream``, which belongs to the same cluster."""
    if control is None:
        return RejoinMethod.CLONE
    can_follow = is_ancestor(control.min_recovery_timeline or control.timeline, control.min_recovery_lsn, upstream)
    if marker.note in (ReplicaMarkerKind.COPYING, ReplicaMarkerKind.REWINDING):
        # A server that has run on the tool's result can continue its recovery. It may not be consistent yet, so it is
        # never rewound.
        has_run = bool(marker.line) and control.is_clean_standby_shutdown
        return RejoinMethod.FOLLOW if has_run and can_follow else RejoinMethod.CLONE
    if was_promoted_outside_hasys(control, marker):
        return RejoinMethod.CLONE  # Its timeline number may be in use twice.
    rewind = RejoinMethod.REWIND if upstream.checkpoint_timeline == upstream.timeline else RejoinMethod.WAIT
    if marker.note is ReplicaMarkerKind.PRIMARY:
        fork = upstream.forks.get(control.timeline)
        stopped_before_fork = control.is_clean_shutdown and fork is not None and control.checkpoint < fork
        return RejoinMethod.FOLLOW if stopped_before_fork else rewind
    return RejoinMethod.FOLLOW if can_follow else rewind


def was_promoted_outside_hasys(control: ControlData, marker: ReplicaMarker) -> bool:
    """Return whether this data was last written by a primary that hasys did not promote."""
    return control.was_primary and (marker.note is not ReplicaMarkerKind.PRIMARY or control.timeline > marker.line)


def is_ancestor(timeline: int, position: int, upstream: UpstreamState) -> bool:
    """Return whether a standby's WAL up to ``position`` on ``timeline`` is part of the upstream's history."""
    return timeline == upstream.timeline or position <= upstream.forks.get(timeline, -1)


def is_wal_removed(position: int, upstream: UpstreamState) -> bool:
    """Return whether the upstream has removed the WAL that a standby at ``position`` needs next.

    The segment in which a timeline ended is read under the name of the next timeline.
    """
    later = sorted((fork, timeline) for timeline, fork in upstream.forks.items() if position < fork)
    if not position or not later:
        return 0 < position < upstream.oldest_lsn
    fork, timeline = later[0]
    if position // upstream.segment_size == fork // upstream.segment_size:
        timeline = later[1][1] if len(later) > 1 else upstream.timeline
    return timeline not in upstream.retained_timelines


def can_modify_data(node: str, record: ReplicaRecord, upstream: UpstreamState) -> bool:
    """Return whether the files of the replica on ``node`` may be changed.

    They may not if the replica is allowed to take over, or is about to become the synchronous standby.
    """
    return node not in (record.primary, *record.standby_set.names) and f'"{node}"' not in upstream.standby_names


@dataclass(frozen=True, slots=True)
class StandbyInfo:
    """A row of ``pg_stat_replication``. The field names match the column aliases of the query."""

    name: str
    streams: bool
    priority: int
    flushed: int


@dataclass(frozen=True, slots=True)
class WalSample:
    """The primary's WAL position at one time."""

    at: float
    position: int


def sync_candidates(
    standbys: Sequence[StandbyInfo],
    samples: Sequence[WalSample],
    now: float,
    nodes: Sequence[str],
    remote: Collection[str] = (),
) -> list[str]:
    """Return the nodes that may become the synchronous standby, the most advanced first and remote ones last.

    ``samples`` is ordered from oldest to newest.
    """
    targets = [item.position for item in samples if item.at <= now - MAX_LAG_SECONDS] or [
        item.position for item in samples[:1]
    ]
    caught_up = [
        item for item in standbys if item.streams and item.name in nodes and targets and item.flushed >= targets[-1]
    ]
    return list(
        dict.fromkeys(item.name for item in sorted(caught_up, key=lambda item: (item.name in remote, -item.flushed)))
    )


def have_senders_reloaded(standbys: Sequence[StandbyInfo], names: Collection[str]) -> bool:
    """Return whether every WAL sender knows that commits wait only for the standbys in ``names``."""
    return all((standby.priority == 1) == (standby.name in names) for standby in standbys)


@dataclass(frozen=True, slots=True)
class AckStall:
    """A period in which commits wait and the synchronous standby acknowledges nothing new."""

    since: float
    flushed: int

    def has_timed_out(self, now: float) -> bool:
        return now - self.since >= STALL_TIMEOUT_SECONDS


def track_ack_stall(previous: AckStall | None, waiting: bool, flushed: int, now: float) -> AckStall | None:
    """Return the current stall, or None if no commit is waiting. Progress by the standby starts a new period."""
    if not waiting:
        return None
    return previous if previous is not None and previous.flushed == flushed else AckStall(now, flushed)


@dataclass(frozen=True, slots=True)
class CommitSample:
    """One observation of a primary that has a synchronous standby."""

    waiting: frozenset[int]
    """The PIDs of the backends whose commits are waiting."""
    flushed: int
    """The position that the synchronous standby had acknowledged a moment later."""


def unacknowledged_commits(samples: Sequence[CommitSample]) -> frozenset[int]:
    """Return the backends that stopped waiting although the standby acknowledged nothing over three samples.

    Clients can see those commits, but a failover would lose them.
    """
    if len(samples) < 3 or samples[0].flushed != samples[-1].flushed:
        return frozenset()
    return samples[-2].waiting - samples[-1].waiting
