"""Describe how far the WAL of a replica reaches, in a form in which two replicas can be compared."""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from hasys.resources.postgresql import control_data, divergence
from hasys.resources.postgresql.divergence import WalSpan
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.replication_decisions import was_promoted_outside_hasys

SEARCHED_SEGMENTS = 2
"""The number of segments at the end of the WAL in which the last commit is searched. Reading all could take minutes."""
_COMMIT = re.compile(r"rmgr: Transaction .*? lsn: ([0-9A-F]+/[0-9A-F]+), .*? desc: (?:COMMIT|PREPARE)")
# The received WAL can end with a torn record, so the replayed position counts once the replay waits for more. A history
# file can arrive before any WAL of its timeline, so the timeline is taken from the segment that holds the position.
STANDBY_QUERY = """
with reached as (
  select (case
    when exists (select from pg_stat_activity where backend_type = 'startup'
      and wait_event in ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval')) then pg_last_wal_replay_lsn()
    when pg_last_wal_receive_lsn() is not null then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
    end - '0/0')::bigint as position, (select bytes_per_wal_segment from pg_control_init()) as segment
  where pg_is_in_recovery()
), head as (
  select position, max(substr(name, 1, 8) collate "C") as timeline from reached, pg_ls_waldir()
  where name ~ '^[0-9A-F]{24}$' and substr(name, 9) = lpad(upper(to_hex((position - 1) >> 32)), 8, '0')
    || lpad(upper(to_hex(((position - 1) & 4294967295) / segment)), 8, '0')
  group by position
)
select coalesce((select concat_ws(' ', (select system_identifier from pg_control_system()), timeline, position,
  encode(pg_read_binary_file('pg_wal/' || timeline || '.history', 0, 1000000, true), 'hex')) from head), 'unknown')
"""
"""A query whose result :func:`parse_standby_reply` reads."""


@dataclass(frozen=True, slots=True)
class WalHistory:
    """The WAL that a replica has. An empty history stands for a replica without usable data."""

    system: str = ""
    ends: Mapping[int, int] = field(default_factory=dict)
    """The position up to which the replica has each timeline of its history."""

    @classmethod
    def up_to(cls, system: str, forks: Mapping[int, int], timeline: int, position: int) -> WalHistory:
        """Return the part of the history of ``timeline`` that lies before ``position``."""
        spans = (span for span in divergence.history_spans(forks, timeline) if span.start < position)
        return cls(system, {span.timeline: min(position, span.end or position) for span in spans})

    @property
    def timeline(self) -> int:
        return max(self.ends, default=0)

    @property
    def position(self) -> int:
        return max(self.ends.values(), default=0)

    def extends(self, other: WalHistory) -> bool:
        """Return whether this replica has all the WAL of ``other``, and more."""
        shared = {
            timeline: min(end, other.position) for timeline, end in self.ends.items() if timeline <= other.timeline
        }
        return self.system == other.system and self.position > other.position > 0 and shared == other.ends


def parse_standby_reply(reply: str) -> WalHistory | None:
    """Return the history of a running standby, or None for a primary or a standby that is still reading its WAL."""
    if reply == "unknown":
        return None
    system, timeline, position, *history = reply.split()
    forks = control_data.parse_history(bytes.fromhex("".join(history)).decode(errors="replace"))
    return WalHistory.up_to(system, forks, int(timeline, 16), int(position))


def read_from_files(cluster: PostgresCluster) -> WalHistory:
    """Return the history of a stopped server up to its last commit or checkpoint. Call this in a thread.

    Data that was promoted outside hasys has none, because its commits were never part of the service.
    """
    summary, control = control_data.read_history(cluster), control_data.read_control(cluster)
    marker = control_data.read_marker(cluster)
    if control is None or not summary.system or was_promoted_outside_hasys(control, marker):
        return WalHistory()
    size = int(control_data.read_control_fields(cluster)["Bytes per WAL segment"])
    timeline, all_forks = divergence.read_newest_timeline(cluster, control, marker, size)
    forks = all_forks.get(timeline, {})
    position = max(control.checkpoint, control.min_recovery_lsn)
    if not control.is_clean_shutdown:
        position = max([position, *forks.values()])
        segments = divergence.segments_in_span(cluster, WalSpan(timeline, position), size)
        position = max([position, *(segment.start for segment in segments[-SEARCHED_SEGMENTS:][:1])])
        last_commit = divergence.count_in_span(cluster, control, WalSpan(timeline, position), size, _find_last_commit)
        position = max(position, last_commit or 0)
    return WalHistory.up_to(control.system_id, forks, timeline, position)


def _find_last_commit(records: Iterable[str]) -> int:
    """Return a position within the last commit record in the output of ``pg_waldump``, or 0."""
    return max((control_data.parse_lsn(match[1]) + 1 for match in map(_COMMIT.match, records) if match), default=0)
