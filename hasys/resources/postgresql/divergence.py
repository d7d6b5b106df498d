"""Find the WAL that a replica has and its primary lacks, and decide how much of the replica must be kept.

The functions that take a cluster read its files. Call them in a thread, while the server is down.
"""

import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import StrEnum

from hasys.model.database_replica_record import ReplicaRecord
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.control_data import ControlData, ReplicaMarker, ReplicaMarkerKind
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.remote_primary_queries import UpstreamState
from hasys.util import commands
from hasys.util.files import read_regular

_SEGMENT = re.compile(r"([0-9A-F]{8})([0-9A-F]{8})([0-9A-F]{8})")
_RECORD = re.compile(r"rmgr: (\S+) .*? tx: +(\d+),.*? desc: (.*)")
_COMMIT_TIME = re.compile(r"\b(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d)\.\d{6} UTC")
_END_OF_WAL = re.compile(r"error in WAL record at ([0-9A-F]+/[0-9A-F]+)|could not find a valid record after")
"""pg_waldump reports the end of the WAL as an error. After any other error, the number of commits is unknown."""


class PreservationScope(StrEnum):
    """The part of a replica that goes to the quarantine before the replica is rewound or cloned."""

    NOTHING = "nothing"
    WAL = "wal"
    """Only the diverged WAL segments."""
    EVERYTHING = "everything"
    """A data directory that can be started."""


@dataclass(frozen=True, slots=True)
class WalSpan:
    """A range of WAL on one timeline."""

    timeline: int
    start: int
    end: int | None = None
    """None if the range extends to the end of the WAL."""


@dataclass(frozen=True, slots=True)
class WalSegment:
    """A WAL segment file."""

    name: str
    timeline: int
    start: int
    end: int


def history_spans(forks: Mapping[int, int], timeline: int) -> list[WalSpan]:
    """Return the spans that lead to ``timeline``. ``forks`` has the position at which each ancestor ended."""
    spans, start = [], 0
    for ancestor, end in sorted(forks.items()):
        if ancestor < timeline:
            spans.append(WalSpan(ancestor, start, end))
            start = end
    return [*spans, WalSpan(timeline, start)]


def diverged_spans(local: Sequence[WalSpan], upstream: Sequence[WalSpan]) -> list[WalSpan]:
    """Return the parts of the history ``local`` that are not in the history ``upstream``."""
    for index, ours in enumerate(local):
        theirs = upstream[index]
        if (ours.timeline, ours.start) != (theirs.timeline, theirs.start):
            return list(local[index:])
        if theirs.end is not None and (ours.end is None or ours.end > theirs.end):
            return [WalSpan(ours.timeline, theirs.end, ours.end), *local[index + 1 :]]
        if ours.end != theirs.end:
            return list(local[index + 1 :])
    return []


def reuses_timeline(local: Sequence[WalSpan], upstream: Sequence[WalSpan]) -> bool:
    """Return whether the two histories give the same number to different timelines. Such a replica must be cloned."""
    starts = {span.timeline: span.start for span in upstream}
    return any(starts.get(span.timeline, span.start) != span.start for span in local)


def was_synchronous_failover(spans: Sequence[WalSpan], record: ReplicaRecord, upstream: UpstreamState) -> bool:
    """Return whether the replica that ended the diverged timeline had every synchronously acknowledged commit.

    The store allows only such a replica to take over, unless an operator forces a failover or another site takes over.
    Both set ``given_up``. A site or a restored store may not have known the newest timelines, but it then skips
    timeline numbers, so the successor must have the very next number.
    """
    if len(spans) > 1:  # A later timeline had a primary of its own, which may have acknowledged commits.
        return False
    first = spans[0].timeline
    return first > record.given_up and first in upstream.forks and first + 1 in (*upstream.forks, upstream.timeline)


def choose_what_to_preserve(commits: int | None, *, synchronous: bool, max_sessions: int) -> PreservationScope:
    """Decide what to keep of a replica whose diverged WAL has this many commits; None stands for an unknown number.

    ``synchronous`` means that the failover was synchronous and that no stored setting turns ``synchronous_commit``
    off. The commits were then waiting for the standby. The WAL is kept all the same, because a session can change that
    setting without leaving a trace. Each session waits for at most one commit, so more commits than sessions prove
    that some were acknowledged.
    """
    if commits == 0:
        return PreservationScope.NOTHING
    return (
        PreservationScope.WAL
        if synchronous and (commits is None or commits <= max_sessions)
        else PreservationScope.EVERYTHING
    )


def has_confirmed_records(
    cluster: PostgresCluster, control: ControlData, marker: ReplicaMarker, span: WalSpan, segment_size: int
) -> bool:
    """Return whether the synchronous standbys of a former primary had confirmed a whole record of this diverged span.

    The new primary has then lost WAL, so any commit in the span may have been acknowledged, also one after the last
    note. The position alone does not show it: an ordinary failover drops a record of which a part was confirmed.
    """
    if marker.note is not ReplicaMarkerKind.PRIMARY or marker.line != span.timeline or marker.confirmed <= span.start:
        return False
    confirmed = WalSpan(span.timeline, span.start, marker.confirmed)
    if count_in_span(cluster, control, confirmed, segment_size, _count_records):
        return True
    # If the WAL cannot be read, a confirmed checkpoint still shows that whole records are missing, and not just a part.
    return (
        span.start < control.checkpoint < marker.confirmed
        and count_commits(cluster, control, [span], segment_size) is None
    )


def local_history(
    cluster: PostgresCluster, control: ControlData, marker: ReplicaMarker, upstream: UpstreamState
) -> list[WalSpan] | None:
    """Return the history of the newest timeline on which this replica has WAL, or None if its history file is lost."""
    head, forks = read_newest_timeline(cluster, control, marker, upstream.segment_size)
    if head in forks or head == 1:
        return history_spans(forks.get(head, {}), head)
    return history_spans(upstream.forks, head) if head in (*upstream.forks, upstream.timeline) else None


def read_newest_timeline(
    cluster: PostgresCluster, control: ControlData, marker: ReplicaMarker, segment_size: int
) -> tuple[int, dict[int, dict[int, int]]]:
    """Return the newest timeline on which this replica has WAL, and the forks in each of its history files."""
    files = {
        timeline: read_regular(file).decode(errors="replace")
        for timeline, file in control_data.history_files(cluster).items()
    }
    forks = {
        timeline: control_data.parse_history(text)
        for timeline, text in files.items()
        if control_data.PLACEHOLDER_REASON not in text
    }
    head = max(control.timeline, control.min_recovery_timeline)
    if marker.note is ReplicaMarkerKind.PRIMARY and marker.line in forks:
        head = max(head, marker.line)
    # The control file names a new timeline only some time after a standby has received WAL on it.
    replayed = max(control.min_recovery_lsn, control.checkpoint)
    for timeline in sorted({segment.timeline for segment in list_segments(cluster, segment_size)}):
        if not control.was_primary and forks.get(timeline, {}).get(head, -1) >= replayed:
            head = timeline
    return head, forks


def list_segments(cluster: PostgresCluster, segment_size: int) -> list[WalSegment]:
    """Return the segment files in ``pg_wal``, ordered by name. ``segment_size`` is in bytes."""
    segments = []
    for match in filter(None, map(_SEGMENT.fullmatch, sorted(os.listdir(cluster.data / "pg_wal")))):
        start = (int(match[2], 16) << 32) + int(match[3], 16) * segment_size
        segments.append(WalSegment(match[0], int(match[1], 16), start, start + segment_size))
    return segments


def segments_in_span(cluster: PostgresCluster, span: WalSpan, segment_size: int) -> list[WalSegment]:
    """Return the segment files that hold WAL of ``span``, without those that are only preallocated."""
    return [
        segment
        for segment in list_segments(cluster, segment_size)
        if segment.timeline == span.timeline
        and segment.end > span.start
        and (span.end is None or segment.start < span.end)
        and _is_segment_written(cluster, segment)
    ]


def _is_segment_written(cluster: PostgresCluster, segment: WalSegment) -> bool:
    """Return whether the first page header has the address of the segment. A recycled file has an older one."""
    with (cluster.data / "pg_wal" / segment.name).open("rb") as file:
        address = file.read(16)[8:]  # xlp_pageaddr
    return segment.start in (int.from_bytes(address, "little"), int.from_bytes(address, "big"))


def count_commits(
    cluster: PostgresCluster, control: ControlData, spans: Iterable[WalSpan], segment_size: int
) -> int | None:
    """Return the number of user commits in these spans, or None if they cannot all be read."""
    total = 0
    for span in spans:
        if (count := count_in_span(cluster, control, span, segment_size, count_waldump_commits)) is None:
            return None
        total += count
    return total


def find_first_commit_time(
    cluster: PostgresCluster, control: ControlData, spans: Iterable[WalSpan], segment_size: int
) -> int:
    """Return the Unix time of the first user commit in these spans, or 0 if it is unknown."""
    times: list[int] = []

    def collect(records: Iterator[str]) -> int:
        for commit in _list_commits(records):
            if not times and (match := _COMMIT_TIME.search(commit)):
                times.append(int(datetime.fromisoformat(match[1]).replace(tzinfo=UTC).timestamp()))
        return len(times)

    for span in spans:
        if count_in_span(cluster, control, span, segment_size, collect) != 0:
            break
    return times[0] if times else 0


def count_in_span(
    cluster: PostgresCluster,
    control: ControlData,
    span: WalSpan,
    segment_size: int,
    count_records: Callable[[Iterator[str]], int],
) -> int | None:
    """Return what ``count_records`` finds in the output of ``pg_waldump``, or None if the span cannot be read."""
    present = segments_in_span(cluster, span, segment_size)
    if span.end is not None and span.end <= span.start:
        return 0
    if not present or present[0].start > span.start:
        # PostgreSQL removes only WAL that precedes a checkpoint. Without one, no WAL was ever written here.
        return 0 if not present and max(control.checkpoint + 1, control.min_recovery_lsn) <= span.start else None
    argv = [
        *cluster.command("pg_waldump"),
        "-p",
        str(cluster.data / "pg_wal"),
        "-s",
        control_data.format_lsn(span.start),
    ]
    argv += ["-e", control_data.format_lsn(span.end)] if span.end is not None else []
    argv += [present[0].name, present[-1].name]  # Otherwise it may read the segment size of a preallocated file.
    try:
        with commands.Process(
            argv, timeout=commands.UNTIL_STALLED, environment={"LC_ALL": "C", "TZ": "UTC"}
        ) as process:
            count, dump = count_records(process.lines()), process.wait()
    except commands.CommandError:  # Red Hat ships pg_waldump in postgresql-contrib.
        return None
    end = _END_OF_WAL.search(dump.stderr)
    if span.end is not None:
        return count if dump.status == 0 else None
    if dump.status == 0:
        last_read = present[-1].end
    elif end is not None:
        last_read = control_data.parse_lsn(end[1]) if end[1] else span.start - 1
    else:
        return None
    # pg_waldump reports a damaged record like the end of the WAL. It must have got at least to the last checkpoint.
    return count if last_read >= control.checkpoint else None


def _count_records(lines: Iterable[str]) -> int:
    return sum(1 for line in lines if _RECORD.match(line))


def count_waldump_commits(records: Iterable[str]) -> int:
    """Count commits and prepared transactions in the output of ``pg_waldump``, without those of hasys itself."""
    return sum(1 for _ in _list_commits(records))


def _list_commits(records: Iterable[str]) -> Iterator[str]:
    internal = set()
    for record in filter(None, map(_RECORD.match, records)):
        manager, transaction, text = record.groups()
        if manager == "LogicalMessage" and 'prefix "hasys"' in text:
            internal.add(transaction)
        elif manager == "Transaction" and text.startswith(("COMMIT", "PREPARE")) and transaction not in internal:
            yield text
