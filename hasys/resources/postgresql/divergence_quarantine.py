"""Quarantine whatever a replica would lose by following its primary, unless it is proven to exist there.

:func:`preserve` runs before every rewind and every clone. It blocks, so call it in a thread while the server is down.
"""

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from hasys.config.state.divergences import WAITING_FOR_REPORT
from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import ReplicaRecord
from hasys.resources.driver import TemporaryError
from hasys.resources.postgresql import config_preservation, control_data, divergence, standby_required_limits
from hasys.resources.postgresql.control_data import FIRST_USER_OID, ControlData, ReplicaMarker, ReplicaMarkerKind
from hasys.resources.postgresql.data_directories import SERVER_DIRECTORIES
from hasys.resources.postgresql.divergence import PreservationScope, WalSpan
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, query_setting
from hasys.resources.postgresql.quarantine_writer import QuarantineWriter
from hasys.resources.postgresql.remote_primary_queries import UpstreamState
from hasys.resources.postgresql.replication_decisions import was_promoted_outside_hasys
from hasys.util.files import is_directory, path_exists
from hasys.util.waiting import wait_until

_REPORT_WAIT_SECONDS = 5.0
"""After this wait for the report of diverged writes, the status shows the cause, and the replica tries again."""
_SERVER_FILES = re.compile(
    rf"{SERVER_DIRECTORIES}|PG_VERSION|log|pg_log|postmaster\.(pid|opts)|(standby|recovery)\.signal"
    r"|backup_manifest|(backup_label|tablespace_map)(\.old)?|current_logfiles|postgresql\.auto\.conf"
    r"|hasys\.(crt|key|stanzas)|zz-hasys\.conf|pgsql_tmp\.hasys|hasys_put_back\.\d+"
    r"|\.hasys[._].+\.(copy|damage)"
)
"""The top-level names that PostgreSQL and hasys create in a data directory."""
_WAL_INSTRUCTIONS = """\
These WAL files hold the end of timeline {timeline}, from {start} on, which the new primary never received.
Their commits were waiting for the synchronous standby, so no client saw them succeed, unless its session had set
synchronous_commit to off or local, or had cancelled the wait. If your applications do neither, delete this entry.

To list the records:  pg_waldump -p wal -t {timeline} -s {start}
To read the rows, restore a base backup from before the failover on another server, with these settings:

  restore_command = 'cp THIS_DIRECTORY/wal/%f %p || YOUR_RESTORE_COMMAND'
  recovery_target_timeline = '{head}'
  archive_mode = off
"""


@dataclass(frozen=True, slots=True)
class DivergenceVerdict:
    """The result of comparing a replica with its primary."""

    keep: PreservationScope
    reason: str = ""
    spans: Sequence[WalSpan] = ()
    """The WAL that the primary lacks, if it is known."""
    commits: int | None = None
    """The number of user commits in ``spans``, if it is known."""
    was_confirmed: bool = False
    """Whether the standby had confirmed some of this WAL, and has lost it since, as by a revert of its disks."""


def preserve(
    writer: QuarantineWriter,
    record: ReplicaRecord,
    upstream: UpstreamState,
    primary: str,
    *,
    is_new: bool,
    rewrites: bool,
) -> DivergenceVerdict:
    """Quarantine the data that the node ``primary`` may lack. Raise ``PermanentError`` if there is no space for it.

    ``is_new`` means that hasys has not managed this data under the present record. ``rewrites`` is false if the replica
    will simply start streaming. Even then, PostgreSQL drops diverged WAL that it has received but not replayed.
    """
    cluster = writer.cluster
    control, marker = control_data.read_control(cluster), control_data.read_marker(cluster)
    if control_data.is_rebuild_incomplete(cluster, marker):  # This ran before the rebuild began.
        return DivergenceVerdict(PreservationScope.NOTHING)
    verdict = _assess_incomparable_data(cluster, control, marker, upstream, primary, is_new=is_new)
    if verdict is None:
        assert control is not None
        verdict = _assess_wal_divergence(
            cluster, control, marker, record, upstream, primary, is_new=is_new, rewrites=rewrites
        )
    strays = (
        _local_only_user_files(cluster, upstream)
        if rewrites and verdict.keep is not PreservationScope.EVERYTHING
        else []
    )
    # A later step can fail and be retried for days. The marker prevents a new entry for the same data on each retry.
    key = _verdict_cache_key(cluster, verdict, strays)
    if (verdict.keep is PreservationScope.NOTHING and not strays) or marker.preserved == key:
        _wait_for_report(writer)
        return verdict
    is_former_primary = marker.note is ReplicaMarkerKind.PRIMARY and not is_new
    if is_former_primary and (verdict.was_confirmed or primary not in marker.followers) and control is not None:
        _record_acknowledged_commits(writer, control, marker, upstream, verdict)
    if is_new and control is not None and control.system_id != upstream.system_id:
        writer = replace(writer, is_expected=True)
    if verdict.keep is PreservationScope.EVERYTHING and verdict.commits and not is_new:
        writer.save_diverged_cluster(verdict.reason, verdict.spans)
    elif verdict.keep is PreservationScope.EVERYTHING:
        writer.save_database_cluster(verdict.reason, verdict.spans[-1].timeline if verdict.spans else None)
    elif verdict.keep is PreservationScope.WAL:
        _preserve_wal(writer, verdict, upstream)
    if strays:
        writer.save_files(
            msg(
                "postgresql.quarantine_stray_files",
                "its data directory had files that {node} does not have",
                node=primary,
            ),
            strays,
        )
    control_data.write_marker(cluster, replace(marker, preserved=key))
    _wait_for_report(writer)
    return verdict


def note_followers(cluster: PostgresCluster, followers: tuple[str, ...]) -> None:
    """Store :attr:`ReplicaMarker.followers` for the running primary. Raise ``OSError`` or ``PermanentError``."""
    control_data.update_primary_marker(cluster, lambda marker: replace(marker, followers=followers))


def note_confirmed(cluster: PostgresCluster, timeline: int, position: int) -> None:
    """Store :attr:`ReplicaMarker.confirmed` for the primary of ``timeline``. Raise like :func:`note_followers`."""
    control_data.update_primary_marker(
        cluster, lambda marker: replace(marker, confirmed=position) if marker.line == timeline else marker
    )


def _record_acknowledged_commits(
    writer: QuarantineWriter,
    control: ControlData,
    marker: ReplicaMarker,
    upstream: UpstreamState,
    verdict: DivergenceVerdict,
) -> None:
    """Have a user asked about the commits of a former primary that the present one has lost, or never received."""
    is_replaced_by_user = control.system_id != upstream.system_id or control_data.precedes_put_back(
        upstream.files, marker.line
    )
    if verdict.keep is PreservationScope.EVERYTHING and not is_replaced_by_user:
        since = divergence.find_first_commit_time(writer.cluster, control, verdict.spans, upstream.segment_size)
        state = f"{control.system_id} {marker.line}"
        writer.quarantine.divergences.add(
            writer.quarantine.describe_divergence(
                writer.group, "PostgreSQL", [writer.resource], state, since, verdict.commits or 0
            )
        )


def _wait_for_report(writer: QuarantineWriter) -> None:
    index = writer.quarantine.divergences
    if not wait_until(lambda: not index.awaits_report(writer.group, [writer.resource]), _REPORT_WAIT_SECONDS):
        raise TemporaryError(WAITING_FOR_REPORT)


def has_timeline_conflict(
    cluster: PostgresCluster, control: ControlData, marker: ReplicaMarker, upstream: UpstreamState
) -> bool:
    """Return whether this replica and the upstream use one timeline number for different WAL."""
    local = divergence.local_history(cluster, control, marker, upstream)
    wrote_same_timeline = marker.note is ReplicaMarkerKind.PRIMARY and marker.line == upstream.timeline
    if control_data.precedes_put_back(upstream.files, max(control.timeline, control.min_recovery_timeline)):
        return True
    return wrote_same_timeline or (
        local is not None
        and divergence.reuses_timeline(local, divergence.history_spans(upstream.forks, upstream.timeline))
    )


def _assess_incomparable_data(
    cluster: PostgresCluster,
    control: ControlData | None,
    marker: ReplicaMarker,
    upstream: UpstreamState,
    primary: str,
    *,
    is_new: bool,
) -> DivergenceVerdict | None:
    """Decide what to quarantine of data whose timelines cannot be compared with those of the primary.

    Return None for all other data.
    """
    if control is None or not is_directory(cluster.data / "pg_wal"):
        keep = PreservationScope.EVERYTHING if _has_non_config_files(cluster) else PreservationScope.NOTHING
        return DivergenceVerdict(
            keep, msg("postgresql.quarantine_unreadable", "its control file or its WAL could not be read")
        )
    if control.system_id != upstream.system_id or (control.was_primary and is_new):
        is_pristine = (
            control.is_clean_shutdown
            and int(control_data.read_control_fields(cluster)["Latest checkpoint's NextOID"]) <= FIRST_USER_OID
        )
        return DivergenceVerdict(
            PreservationScope.NOTHING if is_pristine else PreservationScope.EVERYTHING,
            msg("postgresql.quarantine_unrelated", "it was not a replica of {node}", node=primary),
        )
    if was_promoted_outside_hasys(control, marker):
        return DivergenceVerdict(
            PreservationScope.EVERYTHING,
            msg("postgresql.quarantine_opened_without_hasys", "it was opened for writing without hasys"),
        )
    if marker.note is ReplicaMarkerKind.PRIMARY and marker.line == upstream.timeline:
        return DivergenceVerdict(
            PreservationScope.EVERYTHING,
            msg("postgresql.quarantine_timeline_diverged", "its timeline diverged from that of {node}", node=primary),
        )
    return None


def _assess_wal_divergence(
    cluster: PostgresCluster,
    control: ControlData,
    marker: ReplicaMarker,
    record: ReplicaRecord,
    upstream: UpstreamState,
    primary: str,
    *,
    is_new: bool,
    rewrites: bool,
) -> DivergenceVerdict:
    local = divergence.local_history(cluster, control, marker, upstream)
    if local is None:
        return DivergenceVerdict(
            PreservationScope.EVERYTHING,
            msg("postgresql.quarantine_timeline_diverged", "its timeline diverged from that of {node}", node=primary),
        )
    spans = divergence.diverged_spans(local, divergence.history_spans(upstream.forks, upstream.timeline))
    if not spans or (control.is_clean_shutdown and control.checkpoint < spans[0].start):
        return DivergenceVerdict(PreservationScope.NOTHING)
    is_automatic = not is_new and divergence.was_synchronous_failover(spans, record, upstream)
    was_confirmed = is_automatic and divergence.has_confirmed_records(
        cluster, control, marker, spans[0], upstream.segment_size
    )
    synchronous = (
        is_automatic
        and not was_confirmed
        and not marker.may_have_local_commits
        and not upstream.has_asynchronous_commits
        and query_setting(cluster, "synchronous_commit") not in ("off", "local")
    )
    if synchronous and not rewrites:  # An asynchronous standby. The former primary keeps these records.
        return DivergenceVerdict(PreservationScope.NOTHING)
    commits = divergence.count_commits(cluster, control, spans, upstream.segment_size)
    limits = standby_required_limits.required_limits(cluster)
    sessions = limits.get("max_connections", 0) + limits.get("max_worker_processes", 0)
    keep = divergence.choose_what_to_preserve(commits, synchronous=synchronous, max_sessions=sessions)
    if keep is PreservationScope.WAL:
        reason = msg(
            "postgresql.quarantine_wal_tail", "the end of its WAL had not reached {node} at the failover", node=primary
        )
    elif commits is None:
        reason = msg(
            "postgresql.quarantine_timeline_diverged", "its timeline diverged from that of {node}", node=primary
        )
    else:
        reason = msg(
            "postgresql.quarantine_visible_commits",
            "it had commits that {node} lacks and that clients may have seen ({count})",
            node=primary,
            count=commits,
        )
    return DivergenceVerdict(keep, reason, spans, commits, was_confirmed)


def _preserve_wal(writer: QuarantineWriter, verdict: DivergenceVerdict, upstream: UpstreamState) -> None:
    cluster, first, head = writer.cluster, verdict.spans[0], verdict.spans[-1].timeline
    names = [
        segment.name
        for span in verdict.spans
        for segment in divergence.segments_in_span(cluster, span, upstream.segment_size)
    ]
    names += [file.name for timeline, file in control_data.history_files(cluster).items() if timeline == head]
    text = _WAL_INSTRUCTIONS.format(timeline=first.timeline, start=control_data.format_lsn(first.start), head=head)
    writer.save_wal(verdict.reason, names, text)


def _verdict_cache_key(cluster: PostgresCluster, verdict: DivergenceVerdict, strays: Sequence[Path]) -> str:
    """Return a key that identifies the replica data to which a quarantine decision applies.

    Any server start changes the data directory's mtime.
    """
    if verdict.spans:
        state = f"timeline {verdict.spans[-1].timeline}"
    else:
        state = str(cluster.data.stat().st_mtime_ns) if path_exists(cluster.data) else ""
    return " ".join([verdict.keep, state, *(file.name for file in strays)])


def _has_non_config_files(cluster: PostgresCluster) -> bool:
    """Return whether the data directory has any file besides the settings of this node."""
    settings = set(config_preservation.config_files(cluster))
    walk = os.walk(cluster.data)
    return any(Path(directory, name) not in settings for directory, _, names in walk for name in names)


def _local_only_user_files(cluster: PostgresCluster, upstream: UpstreamState) -> list[Path]:
    """Return the files that a user left only in this node's data directory. A rewind or a clone would remove them."""
    settings = {
        cluster.data / path.relative_to(cluster.data).parts[0] for path in config_preservation.config_files(cluster)
    }
    return [
        path
        for path in sorted(cluster.data.glob("*"))
        if path.name not in upstream.files
        and not _SERVER_FILES.fullmatch(path.name)
        and path not in settings
        and not (is_directory(path) and not any(path.iterdir()))
    ]
