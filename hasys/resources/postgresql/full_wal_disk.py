"""Free the WAL disk of a stopped server by archiving and removing its oldest segments.

PostgreSQL archives only while it runs, and it cannot run on a full disk. After an outage of the archive has filled the
disk, the return of the archive alone therefore changes nothing.
"""

import logging
import math
import shutil
from dataclasses import dataclass

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import best_error_line
from hasys.resources.postgresql import control_data, divergence
from hasys.resources.postgresql.atomic_file_io import read_file
from hasys.resources.postgresql.backup.archive_repair import mark_archived
from hasys.resources.postgresql.divergence import WalSegment
from hasys.resources.postgresql.former_primary_wal_archiver import archive_file, find_archive_command
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, query_setting
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.restore.wal_inventory import history_name
from hasys.resources.postgresql.slots.files import read_states
from hasys.resources.postgresql.slots.slot import ARCHIVE_SLOT, MEMBER_PREFIX
from hasys.util.files import path_exists

log = logging.getLogger(__name__)

START_SEGMENTS, MIN_START_BYTES = 4, 1 << 26
"""The free space that a start needs. A promotion copies the last segment twice, and soon begins another."""
MAX_SEGMENT_BYTES = 1 << 30
HEADROOM_SECONDS = 10.0
"""The longest time for which archiving delays a server that has enough space to start."""


@dataclass(frozen=True, slots=True)
class _Plan:
    segments: list[WalSegment]
    """The segments of this server's history that its recovery does not read, oldest first."""
    slots: dict[str, int]
    """The first position that each valid slot retains."""
    required_bytes: int
    desired_bytes: int
    """The free space that lasts until a checkpoint, at which the server removes archived WAL itself."""


async def free_wal_space(context: ReplicaContext, before: float = math.inf, *, reports_progress: bool = True) -> str:
    """Make room for a start if the disk is full. Return what keeps WAL from being removed, or "".

    Only WAL that precedes the position ``before`` is touched.
    """
    try:
        return await _archive_and_remove(context, before, reports_progress=reports_progress)
    except (OSError, HasysError) as e:  # The server may start nevertheless.
        return str(e)


async def _archive_and_remove(context: ReplicaContext, before: float, *, reports_progress: bool) -> str:
    cluster, threads = context.cluster, context.cluster.threads
    if (plan := await threads.run(_plan, cluster)) is None:
        return ""
    command, deadline = await find_archive_command(context), anyio.current_time() + HEADROOM_SECONDS
    # A standby marks all WAL as archived. pgBackRest accepts a file twice, whereas the user's command may not.
    marks_valid_until = plan.slots.get(ARCHIVE_SLOT, 0) if context.get_spec().HasField("backup") else math.inf
    for segment in plan.segments:
        free = await threads.run(free_bytes, cluster)
        holders = [name for name, start in plan.slots.items() if start < segment.end and name != ARCHIVE_SLOT]
        is_enough = free >= (plan.required_bytes if holders or anyio.current_time() > deadline else plan.desired_bytes)
        if is_enough or segment.end > before:
            break
        # A replica that loses its WAL is cloned again. Any other consumer would lose changes.
        if consumers := sorted(name for name in holders if not name.startswith(MEMBER_PREFIX)):
            return msg(
                "postgresql.wal_held_by_slots",
                "the replication slots {names} retain its WAL; enlarge the disk",
                names=", ".join(consumers),
            )
        is_archived = segment.end <= marks_valid_until and await threads.run(_is_marked_done, cluster, segment.name)
        if command and not is_archived and reports_progress:
            context.set_state(
                ReplicaState.STARTING, msg("postgresql.freeing_wal", "archiving WAL to free the full disk")
            )
        if command is not None and not is_archived and (error := await _archive(context, command, segment.name)):
            return error
        await threads.run(_remove, cluster, segment.name)
        log.info("removed %s from the full WAL disk of %s", segment.name, cluster.name)
    return ""


async def _archive(context: ReplicaContext, command: str, name: str) -> str:
    if not command:
        return msg(
            "postgresql.wal_without_archive_command",
            "its WAL waits for the archive, but there is no archive_command to run; enlarge the disk",
        )
    if not (error := await archive_file(context, command, name)):
        return ""
    return msg(
        "postgresql.wal_archive_unavailable",
        "its WAL cannot be archived ({output}); repair the archive, and the next retry frees the disk",
        output=best_error_line(context.server.tool_output) or error,
    )


def free_bytes(cluster: PostgresCluster) -> int:
    """Return the space on the WAL disk that the server's user can take."""
    return shutil.disk_usage(cluster.data / "pg_wal").free


def _plan(cluster: PostgresCluster) -> _Plan | None:
    """Return None if the disk has enough space, or if it is unknown where the recovery begins."""
    free = free_bytes(cluster)
    if free >= START_SEGMENTS * MAX_SEGMENT_BYTES or path_exists(cluster.data / "backup_label"):
        return None
    fields = control_data.read_control_fields(cluster)
    size = int(fields.get("Bytes per WAL segment", 0))
    required = max(START_SEGMENTS * size, MIN_START_BYTES)
    if not size or free >= required or control_data.is_rebuild_incomplete(cluster, control_data.read_marker(cluster)):
        return None
    redo = control_data.parse_lsn(fields["Latest checkpoint's REDO location"])
    timeline = int(fields["Latest checkpoint's TimeLineID"])
    ends = control_data.parse_history(read_file(cluster.data / "pg_wal" / history_name(timeline))) | {timeline: redo}
    segments = [s for s in divergence.list_segments(cluster, size) if s.end <= min(redo, ends.get(s.timeline, 0))]
    slots = {name: state.restart_lsn for name, state in read_states(cluster).items() if state.restart_lsn}
    return _Plan(segments, slots, required, required + (int(query_setting(cluster, "max_wal_size")) << 20))


def _is_marked_done(cluster: PostgresCluster, name: str) -> bool:
    return path_exists(cluster.data / f"pg_wal/archive_status/{name}.done")


def _remove(cluster: PostgresCluster, name: str) -> None:
    mark_archived(cluster, [name])  # After an interruption, the user's command may refuse to archive the file again.
    for path in (name, f"archive_status/{name}.done"):
        (cluster.data / "pg_wal" / path).unlink(missing_ok=True)
