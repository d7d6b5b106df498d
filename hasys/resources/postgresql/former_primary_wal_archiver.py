"""Archive the WAL that a former primary had not archived when it lost its role.

With ``archive_mode = on``, a standby marks the WAL that it receives as archived, so the new primary never archives it.
Only the former primary knows which files are missing, and it forgets them as soon as it is rewound or follows.
"""

import re
from collections.abc import Sequence
from pathlib import Path

import anyio

from hasys.model.coded_messages import msg
from hasys.resources.postgresql import control_data, divergence
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, query_setting
from hasys.resources.postgresql.remote_primary_queries import UpstreamState
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.restore.wal_inventory import segment_start
from hasys.util.files import is_directory, path_exists

COMMAND_TIMEOUT_SECONDS = 30.0
"""The time that ``archive_command`` may take for one file."""
TOTAL_TIMEOUT_SECONDS = 300.0
"""The longest time for which archiving may delay the return of the replica."""
MAX_FAILURES = 3
"""The number of failures that ends archiving.

One is tolerated, because a command may refuse the file that it was copying at the crash.
"""
_ARCHIVE_LIBRARY_VERSION = 15
_INSTRUCTIONS = """\
These WAL files were not in the archive when this server stopped being the primary, and hasys could not archive them.
Until they are there, a restore from an earlier base backup stops at the first of them.
Run your archive_command for each file in wal/, or take a new base backup. Then delete this entry.
"""


async def archive_pending_wal(context: ReplicaContext, upstream: UpstreamState) -> None:
    """Archive the pending files of a stopped former primary, and quarantine those that cannot be archived.

    Raise ``PermanentError`` if they do not fit into the quarantine.
    """
    threads = context.cluster.threads
    names = await threads.run(pending_files, context.cluster, upstream)
    if context.get_spec().HasField("backup"):
        # The new primary archives the files that it has. Two servers must not push the same file at the same time.
        inherited = [name for name in names if _is_on_upstream(name, upstream)]
        await threads.run(_mark_done, context.cluster, inherited)
        names = [name for name in names if name not in inherited]
    command = await find_archive_command(context) if names else None
    if command is None:
        return
    context.set_state(
        ReplicaState.STARTING, msg("postgresql.archiving_wal", "archiving the WAL that this node wrote as the primary")
    )
    remaining, failures = list(names), 0
    deadline = anyio.current_time() + TOTAL_TIMEOUT_SECONDS
    for name in names if command else ():
        started = anyio.current_time()
        if await archive_file(context, command, name):
            failures += 1
        else:
            await threads.run(_mark_done, context.cluster, [name])
            remaining.remove(name)
        now = anyio.current_time()
        if failures >= MAX_FAILURES or now >= min(deadline, started + COMMAND_TIMEOUT_SECONDS):
            break
    if remaining:
        reason = msg(
            "postgresql.quarantine_unarchived_wal",
            "the WAL archive lacks these files, and a restore stops there until you archive them",
        )
        await threads.run(context.quarantine_writer.save_wal, reason, remaining, _INSTRUCTIONS)
        await threads.run(_mark_done, context.cluster, remaining)


async def find_archive_command(context: ReplicaContext) -> str | None:
    """Like :func:`_archive_command`, but also after a reboot, which removes the file with the command of hasys."""
    command = await context.cluster.threads.run(_archive_command, context.cluster)
    return await context.cluster.threads.run(context.settings.prepare_archive_command) if command == "" else command


async def archive_file(context: ReplicaContext, command: str, name: str) -> str:
    """Run ``archive_command`` for a file of a stopped server. Return an error message, or "" on success."""
    # In asynchronous mode, pgBackRest pushes all files that are marked as ready, and no others.
    script = 'cd "$1" && PGBACKREST_ARCHIVE_ASYNC=n exec /bin/sh -c "$2"'
    argv = ("-c", script, "hasys-archive", str(context.cluster.data), expand_placeholders(command, name))
    return await context.server.run_tool("/bin/sh", *argv, timeout=COMMAND_TIMEOUT_SECONDS)


def pending_files(cluster: PostgresCluster, upstream: UpstreamState) -> list[str]:
    """Return the unarchived files that belong to the upstream's history, with the timeline history files first.

    Diverged WAL is left out, because in the archive it could lead a restore onto the abandoned timeline. The segment in
    which a timeline ended is not needed either, because the next timeline begins with a copy of it.
    """
    control, marker = control_data.read_control(cluster), control_data.read_marker(cluster)
    if control is None or control.system_id != upstream.system_id or not is_directory(_status_dir(cluster)):
        return []
    local_history = divergence.local_history(cluster, control, marker, upstream) or []
    upstream_history = divergence.history_spans(upstream.forks, upstream.timeline)
    ends = {}
    for local, remote in zip(local_history, upstream_history, strict=False):
        if (local.timeline, local.start) != (remote.timeline, remote.start) or remote.end is None:
            break
        ends[local.timeline] = min(remote.end, local.end or remote.end)
    ready = {file.stem for file in _status_dir(cluster).glob("*.ready")}
    names = [file.name for timeline, file in sorted(control_data.history_files(cluster).items()) if timeline in ends]
    for segment in divergence.list_segments(cluster, upstream.segment_size):
        if segment.end <= ends.get(segment.timeline, 0):
            names += [segment.name, *sorted(name for name in ready if re.fullmatch(rf"{segment.name}.+backup", name))]
            # A crash can come between the last write to a segment and the creation of its status file.
            if segment.end > control.checkpoint and not path_exists(_status_dir(cluster) / f"{segment.name}.done"):
                later = divergence.WalSpan(segment.timeline, segment.end)
                if divergence.segments_in_span(
                    cluster, later, upstream.segment_size
                ):  # Otherwise it is partial or recycled.
                    ready.add(segment.name)
    return [name for name in names if name in ready]


def _is_on_upstream(name: str, upstream: UpstreamState) -> bool:
    """Return whether the upstream still has this file of its history, or no restore needs the file."""
    return name.endswith((".history", ".backup")) or segment_start(name, upstream.segment_size) >= upstream.oldest_lsn


def expand_placeholders(command: str, name: str) -> str:
    """Fill in the placeholders of ``archive_command`` as PostgreSQL does."""
    values = {"%p": f"pg_wal/{name}", "%f": name, "%%": "%"}
    return re.sub("%[pf%]", lambda match: values[match[0]], command)


def mark_inherited_wal_archived(cluster: PostgresCluster) -> None:
    """Mark the files as archived that ``pg_rewind`` copied from the queue of the primary, which archives them itself.

    After a promotion this replica would archive them again, and a command that refuses to overwrite would fail forever.
    """
    ready = [file.stem for file in _status_dir(cluster).glob("*.ready")]
    if ready and query_setting(cluster, "archive_mode") != "always":
        _mark_done(cluster, ready)


def _archive_command(cluster: PostgresCluster) -> str | None:
    """Return ``archive_command``, an empty string if only the server can archive, or None if archiving is off."""
    if query_setting(cluster, "archive_mode") == "off":
        return None
    if cluster.version >= _ARCHIVE_LIBRARY_VERSION and query_setting(cluster, "archive_library"):
        return ""
    return query_setting(cluster, "archive_command")


def _mark_done(cluster: PostgresCluster, names: Sequence[str]) -> None:
    for name in names:
        write_file(_status_dir(cluster) / f"{name}.done", "", cluster.user)
        (_status_dir(cluster) / f"{name}.ready").unlink(missing_ok=True)


def _status_dir(cluster: PostgresCluster) -> Path:
    return cluster.data / "pg_wal/archive_status"
