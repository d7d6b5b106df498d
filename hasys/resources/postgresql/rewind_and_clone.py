"""Rewind or clone a stopped replica whose data cannot follow the primary."""

import os
import re
from dataclasses import replace
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.resources.postgresql import (
    config_preservation,
    control_data,
    data_directories,
    divergence,
    former_primary_wal_archiver,
    log_preservation,
    remote_primary_queries,
    replica_files,
)
from hasys.resources.postgresql.control_data import FIRST_USER_OID, ReplicaMarker, ReplicaMarkerKind
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.local_instance_discovery import (
    PostgresCluster,
)
from hasys.resources.postgresql.rebuild_progress import reporting_progress
from hasys.resources.postgresql.remote_primary_queries import UpstreamState
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.restore.replica_from_backup import restore_replica
from hasys.resources.postgresql.restore.staging_area import tablespace_locations
from hasys.resources.postgresql.server import TOOL_TIMEOUT_SECONDS
from hasys.util.files import read_regular

WAL_REMOVED_MESSAGE = msg("postgresql.clone_reason_wal_removed", "the primary has already removed the required WAL")
_RECOVERY_START = re.compile(r"^START WAL LOCATION: (\S+)", re.MULTILINE)
_REWIND_STARTED = re.compile(r"need to copy|kB \(\d+%\) copied")
"""Output without which pg_rewind cannot have changed any file.

pg_rewind prints the first pattern before it changes files. Only the second is left in the output of a long run.
"""


async def rewind(context: ReplicaContext, peer: Peer, primary: UpstreamState) -> str:
    """Remove the changes that the primary does not have. Return an error message, or "" on success.

    If the rewind fails before it changes anything, the marker identifies the replica as a former primary. The caller
    must have preserved the data.
    """
    context.set_state(
        ReplicaState.REWINDING,
        msg("postgresql.rewinding", "running pg_rewind to remove changes that {node} does not have", node=peer.name),
    )
    await context.server.ensure_stopped()
    fallback_marker = await context.cluster.threads.run(_former_primary_marker, context.cluster)
    await context.cluster.threads.run(config_preservation.save, context.cluster)
    await context.cluster.threads.run(control_data.set_marker, context.cluster, ReplicaMarkerKind.REWINDING)
    await context.cluster.threads.run(replica_files.save_logs, context.cluster)
    await context.cluster.threads.run(control_data.remove_signal_files, context.cluster)
    # The crash recovery that precedes the rewind must not remove the WAL that the rewind reads.
    context.settings.write_standby_settings(wal_keep_size="100TB")
    await context.cluster.threads.run(data_directories.create_tablespace_dirs, context.cluster, primary.tablespaces)
    args = [
        "--progress",
        "-D",
        str(context.cluster.data),
        f"--source-server={remote_primary_queries.conninfo(context.cluster, peer)} dbname=postgres",
    ]
    if context.cluster.version >= 15:
        args.append(f"--config-file={context.cluster.config}")
    else:  # Older versions would recover with the configuration in the data directory, which has none.
        await context.server.run_single_user("select 1;")
    async with reporting_progress(context):
        error = await context.server.run_tool(
            "pg_rewind",
            *args,
            timeout=TOOL_TIMEOUT_SECONDS,
            environment=remote_primary_queries.libpq_environment(context.password, context.cluster.version),
        )
    await context.cluster.threads.run(restore_local_files, context.cluster)
    if await context.cluster.threads.run(_was_recovered_before_fork, context.cluster, primary):
        return msg("postgresql.clone_reason_reverted", "the data is older than the point where the timelines fork")
    if not error:
        await context.cluster.threads.run(former_primary_wal_archiver.mark_inherited_wal_archived, context.cluster)
        if await context.cluster.threads.run(_lacks_segment_of_fork, context.cluster, primary):
            return WAL_REMOVED_MESSAGE
    elif not _REWIND_STARTED.search(context.server.tool_output):
        await context.cluster.threads.run(control_data.write_standby_signal, context.cluster)
        await context.cluster.threads.run(control_data.write_marker, context.cluster, fallback_marker)
    return error


def _was_recovered_before_fork(cluster: PostgresCluster, primary: UpstreamState) -> bool:
    """Return whether the crash recovery before the rewind has written a checkpoint into the shared history.

    That happens to a former primary that was reverted to a snapshot. pg_rewind takes WAL that ends before the fork for
    a part of the primary's, and so leaves a replica that can never replay the next record.
    """
    control = control_data.read_control(cluster)
    return bool(control and control.is_clean_shutdown and control.checkpoint < primary.forks.get(control.timeline, 0))


def _lacks_segment_of_fork(cluster: PostgresCluster, primary: UpstreamState) -> bool:
    """Return whether the recovery after a rewind crosses a timeline switch without the new timeline's segment.

    pg_rewind copies the primary's WAL, and keeps this replica's own segments since the last common checkpoint. If the
    primary has removed the segment in which the timelines fork, PostgreSQL reads the old timeline's segment instead.
    It then replays the changes that the rewind was meant to remove.
    """
    try:
        start = _RECOVERY_START.search(read_regular(cluster.data / "backup_label").decode(errors="replace"))
    except FileNotFoundError:  # pg_rewind found nothing to remove.
        return False
    size = primary.segment_size
    present = {(segment.timeline, segment.start // size) for segment in divergence.list_segments(cluster, size)}
    for fork in primary.forks.values():
        # A segment with several forks is read from the newest timeline that begins in it.
        timeline = min((t for t, end in primary.forks.items() if end // size > fork // size), default=primary.timeline)
        if start and fork >= control_data.parse_lsn(start[1]) and (timeline, fork // size) not in present:
            return True
    return False


def restore_local_files(cluster: PostgresCluster) -> None:
    """Put this node's settings and server logs back after a rewind or a clone, also after an interrupted one."""
    config_preservation.restore(cluster.data)
    log_preservation.restore(cluster.data)


def _former_primary_marker(cluster: PostgresCluster) -> ReplicaMarker:
    """Return the marker file content that identifies this replica as a former primary.

    It applies after the crash recovery of ``pg_rewind``, which makes a standby a primary.
    """
    marker, control = control_data.read_marker(cluster), control_data.read_control(cluster)
    timeline = max(marker.line, control.timeline, control.min_recovery_timeline) if control else marker.line
    return replace(
        marker,
        note=ReplicaMarkerKind.PRIMARY,
        line=marker.line if marker.note is ReplicaMarkerKind.PRIMARY else timeline,
    )


async def clone(context: ReplicaContext, peer: Peer, primary: UpstreamState, cause: str) -> str:
    """Replace the data with a backup, or else a base backup of the primary. Return an error message, or "" on success.

    ``PermanentError`` is raised only before anything is removed. The caller must have preserved the data.
    """
    async with reporting_progress(context):
        return await _replace_data(context, peer, primary, cause)


async def _replace_data(context: ReplicaContext, peer: Peer, primary: UpstreamState, cause: str) -> str:
    message = msg(
        "postgresql.taking_base_backup", "taking a base backup from {node}: {cause}", node=peer.name, cause=cause
    )
    context.set_state(ReplicaState.COPYING, message)
    await context.server.ensure_stopped()
    required_bytes = await remote_primary_queries.query_size(context.cluster, peer, context.password)
    owned = await context.cluster.threads.run(
        data_directories.check_clone_target, context.cluster, primary.tablespaces, required_bytes
    )
    wal_dir = await context.cluster.threads.run(replica_files.remove, context.cluster, owned, primary.tablespaces)
    backup = context.get_spec().backup
    if context.backups.has_used_stanza(backup) and not backup.read_only:  # Otherwise the WAL there may be another's.
        if await restore_replica(context, peer, primary, wal_dir, cause):
            await context.cluster.threads.run(restore_local_files, context.cluster)
            return ""
        context.set_state(ReplicaState.COPYING, message)
        owned += tuple(map(str, await context.cluster.threads.run(tablespace_locations, context.cluster.data)))
        await context.cluster.threads.run(replica_files.remove, context.cluster, owned, primary.tablespaces)
    await context.cluster.threads.run(data_directories.create_tablespace_dirs, context.cluster, primary.tablespaces)
    args = [
        "-d",
        remote_primary_queries.conninfo(context.cluster, peer),
        "-D",
        str(context.cluster.data),
        "-c",
        "fast",
        "-X",
        "stream",
    ]
    args.append("--no-clean")  # After a failure, the next attempt must find the WAL directory.
    args += [*(["--waldir", str(wal_dir)] if wal_dir else [])]
    error = await context.server.run_tool(
        "pg_basebackup",
        *args,
        timeout=TOOL_TIMEOUT_SECONDS,
        environment=remote_primary_queries.libpq_environment(context.password, context.cluster.version),
    )
    await context.cluster.threads.run(restore_local_files, context.cluster)
    return error


def describe_user_created_object(cluster: PostgresCluster) -> str:
    """Describe an object that a user created, judging by the files. Return "" for a freshly initialized cluster."""
    for database in _list_oids(cluster.data / "base"):
        if database >= FIRST_USER_OID:
            return msg("postgresql.object_database", "database {oid}", oid=database)
        if any(number >= FIRST_USER_OID for number in _list_oids(cluster.data / "base" / str(database))):
            return msg("postgresql.object_table", "a table in database {oid}", oid=database)
    return msg("postgresql.object_tablespace", "a tablespace") if _list_oids(cluster.data / "pg_tblspc") else ""


def _list_oids(directory: Path) -> list[int]:
    try:
        return [int(name) for name in os.listdir(directory) if name.isdigit()]
    except OSError:
        return []
