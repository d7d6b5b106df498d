"""Report the timeline, the WAL position and the archiver of a running server, and the lag of a primary's standbys."""

from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import anyio

from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.replication_decisions import WalSample
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb

INTERVAL_SECONDS = 5.0
"""The interval between measurements, and therefore the minimum time between two reports to the store."""
STATE_CHECK_SECONDS = 0.5
"""The interval between checks for a change of state or timeline, which is reported at once."""
ARCHIVE_STALL_SECONDS = 60.0
"""The time for which a file must wait, while no file is archived, until the archiver counts as stalled."""
_PART = "replication"
_SERVING_STATES = (ReplicaState.PRIMARY, ReplicaState.IN_SYNC, ReplicaState.FOLLOWING, ReplicaState.PROMOTING)
_SERVER_QUERY = """
select split_part(current_setting('server_version'), ' ', 1) as version, pg_is_in_recovery() as is_standby,
  (case when pg_is_in_recovery() then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
   else pg_current_wal_flush_lsn() end - '0/0')::bigint as position,
  current_setting('archive_mode') as archive_mode, coalesce(last_archived_wal, '') as last_wal,
  extract(epoch from last_archived_time)::bigint as last_time,
  coalesce(last_failed_time > coalesce(last_archived_time, '-infinity'), false) as has_failed, ready.pending,
  coalesce(extract(epoch from now() - greatest(ready.oldest, last_archived_time)), 0)::float8 as idle_seconds
from pg_stat_archiver,
  (select count(*) as pending, min(modification) as oldest from pg_ls_archive_statusdir()
   where name like '%.ready') as ready
"""
# A standby that has diverged reports a position on its old timeline. Only WAL that this server has sent counts.
_STANDBYS_QUERY = """
select application_name as name, (least(flush_lsn, sent_lsn) - '0/0')::bigint as flushed,
  (least(replay_lsn, sent_lsn) - '0/0')::bigint as replayed
from pg_stat_replication where usename = 'hasys' and flush_lsn is not null and replay_lsn is not null
"""

MAX_SAMPLES = 512
"""The number of samples above which the older half is thinned out."""


@dataclass(frozen=True, slots=True)
class StandbyPosition:
    """The WAL positions that a standby has acknowledged."""

    flushed: int
    replayed: int


@dataclass(frozen=True, slots=True)
class StandbyLag:
    """The distance between a standby and its primary."""

    flush_bytes: int
    replay_bytes: int
    seconds: float
    """The age of the oldest WAL that the standby lacks."""


class LagTracker:
    """Follows the WAL position of one primary and the last known positions of its standbys.

    The lag columns of ``pg_stat_replication`` do not suffice. They freeze while a standby is stuck, and disappear with
    its connection.
    """

    def __init__(self) -> None:
        self._samples: list[WalSample] = []
        """The time at which each position was first observed, oldest first."""
        self._standbys: dict[str, StandbyPosition] = {}

    def observe(self, now: float, position: int, connected: Mapping[str, StandbyPosition]) -> dict[str, StandbyLag]:
        """Record the state at ``now``, and return the lag of every standby that has ever been connected."""
        if not self._samples or position > self._samples[-1].position:
            self._samples.append(WalSample(now, position))
        if len(self._samples) > MAX_SAMPLES:
            self._thin_out_samples()
        self._standbys.update(connected)
        return {name: self._lag_of(standby, now, position) for name, standby in self._standbys.items()}

    def _thin_out_samples(self) -> None:
        """Remove every second old sample, except those that currently give the lag of a standby."""
        removed = set(range(0, MAX_SAMPLES // 2, 2)) - set(map(self._find_first_missing, self._standbys.values()))
        self._samples = [sample for index, sample in enumerate(self._samples) if index not in removed]

    def _find_first_missing(self, standby: StandbyPosition) -> int:
        return bisect_right(self._samples, standby.flushed, key=lambda sample: sample.position)

    def _lag_of(self, standby: StandbyPosition, now: float, position: int) -> StandbyLag:
        first_missing = self._find_first_missing(standby)
        seconds = now - self._samples[first_missing].at if first_missing < len(self._samples) else 0.0
        return StandbyLag(max(0, position - standby.flushed), max(0, position - standby.replayed), seconds)


async def report_replication_metrics(context: ReplicaContext, peers: Callable[[], Sequence[Peer]] = tuple) -> None:
    """Keep the replica's details up to date until cancelled, and then remove them."""
    session, tracker = Session(context.cluster), LagTracker()
    try:
        while True:
            state, timeline, details = context.status.state, context.status.timeline, pb.PostgreSQLReplica()
            if state in _SERVING_STATES:
                try:
                    details = await _measure(session, tracker, {peer.name for peer in peers()})
                except QueryFailed:  # The role reports why the server does not answer.
                    details = pb.PostgreSQLReplica()
                details.timeline = timeline
                if context.get_spec().backup.read_only:  # The archiver succeeds, but stores nothing.
                    details.archiver.CopyFrom(pb.PostgreSQLArchiver(state="Off"))
            else:
                session.close()
            context.details.set(_PART, details)
            async for _ in Attempts(INTERVAL_SECONDS, STATE_CHECK_SECONDS):
                if (context.status.state, context.status.timeline) != (state, timeline):
                    break
    finally:
        session.close()
        context.details.set(_PART, pb.PostgreSQLReplica())


async def _measure(session: Session, tracker: LagTracker, nodes: set[str]) -> pb.PostgreSQLReplica:
    row = (await session.query(_SERVER_QUERY))[0]
    details = pb.PostgreSQLReplica(version=row["version"], position=row["position"], archiver=archiver_status(row))
    if not row["is_standby"]:
        # This query comes second, so that WAL written between the two does not count as lag.
        rows = await session.query(_STANDBYS_QUERY)
        connected = {r["name"]: StandbyPosition(r["flushed"], r["replayed"]) for r in rows if r["name"] in nodes}
        for name, lag in tracker.observe(anyio.current_time(), row["position"], connected).items():
            if name in nodes:
                standby = details.standbys[name]
                standby.flush_bytes, standby.replay_bytes = lag.flush_bytes, lag.replay_bytes
                # Two significant digits keep a standby that is down from causing a report at every interval.
                standby.time.FromSeconds(int(float(f"{lag.seconds:.2g}")))
    return details


def archiver_status(row: Any) -> pb.PostgreSQLArchiver:
    """Return the state of the archiver from a row of the server query."""
    if row["archive_mode"] == "off" or (row["is_standby"] and row["archive_mode"] != "always"):
        return pb.PostgreSQLArchiver(state="Off")
    archiver = pb.PostgreSQLArchiver(state="Working", last_wal=row["last_wal"], pending=row["pending"])
    if row["last_time"] is not None:
        archiver.last_time.FromSeconds(row["last_time"])
    if row["pending"] and row["has_failed"]:
        archiver.state = "Failing"
    elif row["pending"] and row["idle_seconds"] > ARCHIVE_STALL_SECONDS:
        archiver.state = "Stalled"
    return archiver
