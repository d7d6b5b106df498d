"""Take the contents of unlogged tables along in a planned move. PostgreSQL does not replicate them.

Their files are valid on any replica whose WAL ends with the shutdown checkpoint of the primary:

1. After its clean stop, the primary sends the files to the standbys that may follow it (:func:`send`). It uses the
   existing login, and a standby can only write a file with ``COPY``, so each chunk becomes a file of its own.
2. Before its promotion, a standby at that checkpoint unpacks the chunks, hides the init forks as after a clean
   restart, and leaves a receipt (:func:`install_unlogged_tables`).
3. Either side reports a failure, and the leader returns the group (:mod:`hasys.placement.unlogged_tables`).
4. If the move continues, the former primary quarantines its files, unless the new primary has that
   receipt (:func:`quarantine_unless_received`).
"""

import base64
import json
import logging
import os
import re
import shutil
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import NamedTuple

import anyio

from hasys.model.coded_messages import msg
from hasys.resources.postgresql import control_data, data_directories, remote_primary_queries
from hasys.resources.postgresql import unlogged_table_preservation as preservation
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.util import async_commands, commands
from hasys.util.files import read_regular, sync_directory
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

CHUNK_BYTES = 8 << 20
"""The amount of data that one connection sends."""
CHUNK_TIMEOUT_SECONDS = 120.0
STOP_TIMEOUT_SECONDS = 60.0
CLEANUP_SECONDS = 30.0
"""The interval at which a standby looks for the chunks of a move that did not happen."""
MEASURE_SECONDS = 15.0
"""The interval at which the size of the tables or the space for them is reported."""
TURN_BACK_SECONDS = 5.0
"""The time that the leader gets to learn of a failed copy, before the move continues."""
_PREFIX = "global/pgsql_tmp.hasys-unlogged"
"""Base backups, pg_rewind and pg_checksums skip files whose name begins with pgsql_tmp."""
_STAGED_NAME = re.compile(r"[^.]+\.[^.]+\.(\d+)\.(\d+)\.(\w+)")
_END, _RECEIPT = "end", "received"
_MAX_CHECKPOINT_BYTES = 200
"""More than a checkpoint record and a page header take."""
_COPY_HEADER_BYTES, _COPY_TRAILER_BYTES = 25, 2
"""What the binary format of ``COPY`` puts around a single value."""
_WRITE_SCRIPT = """
set log_statement = none; set log_min_duration_statement = -1; set log_min_duration_sample = -1;
set log_min_error_statement = panic; set log_transaction_sample_rate = 0; set pg_stat_statements.track_utility = off;
select current_setting('data_directory') || '/{name}' as file from pg_control_system()
  where pg_is_in_recovery() and system_identifier::text = '{system}' \\gset
copy (select decode('{content}', 'base64')) to :'file' (format binary);
"""
"""The statement contains the user's data, so nothing may log it."""
_README = """\
These are the files of the unlogged tables and sequences, as they were when this primary was shut down. The new primary
did not receive them, so its unlogged tables began empty. See "Unlogged tables" in 'hasys help --manual postgresql'.
"""


class _Shutdown(NamedTuple):
    """The last checkpoint of a primary, which identifies the state of its files."""

    timeline: int
    checkpoint: int

    def file_name(self, part: int | str) -> str:
        return f"{_PREFIX}.{self.timeline}.{self.checkpoint}.{part}"


# ---------------------------------------------------------------- reports
async def report_sizes(context: ReplicaContext, *, is_primary: bool) -> None:
    """Keep reporting what the leader needs to refuse a move in advance. The last report outlasts the role."""
    while True:
        if is_primary or context.status.state in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC):
            with suppress(OSError):  # A table was dropped meanwhile, or the role reports a faulty disk.
                sizes = await context.cluster.threads.run(_measure, context.cluster, is_primary)
                context.details.set("unlogged", pb.PostgreSQLReplica(unlogged=sizes))
        await anyio.sleep(MEASURE_SECONDS)


def _measure(cluster: PostgresCluster, is_primary: bool) -> pb.PostgreSQLUnlogged | None:
    def rounded(size: int) -> int:  # Each change is a write to the store.
        return int(float(f"{size:.2g}"))

    if is_primary:
        size = sum(file.stat().st_size for file in preservation.list_unlogged_files(cluster))
        return pb.PostgreSQLUnlogged(size_bytes=rounded(size)) if size else None
    if not (directories := {fork.parent for fork in preservation.list_init_forks(cluster)}):
        return None
    free = min(shutil.disk_usage(directory).free for directory in (cluster.data, *directories))
    return pb.PostgreSQLUnlogged(free_bytes=rounded(free))


def report_missing(context: ReplicaContext, nodes: Sequence[str]) -> None:
    """Tell the leader which nodes the tables have not reached."""
    missing = pb.PostgreSQLUnlogged(missing=nodes) if nodes else None
    context.details.set("unlogged missing", pb.PostgreSQLReplica(unlogged=missing))


async def _offer_to_turn_back(context: ReplicaContext) -> None:
    """Delay the promotion of a replica that lacks the tables. If the group can return, the leader cancels it."""
    report_missing(context, [context.node])
    try:
        await anyio.sleep(TURN_BACK_SECONDS)
    finally:
        report_missing(context, [])


# ---------------------------------------------------------------- the former primary
async def send(context: ReplicaContext, peers: Sequence[Peer], on_progress: Callable[[str], None]) -> list[str]:
    """Send the unlogged relations of a stopped primary to the standbys on ``peers``, and describe each failure."""
    cluster, failures, missing = context.cluster, [], list[str]()
    for peer in peers:
        try:
            if (found := await cluster.threads.run(_find_contents, cluster)) is None:
                break
            sizes = await cluster.threads.run(_measure, cluster, True)  # The tables may be newer than the last report.
            context.details.set("unlogged", pb.PostgreSQLReplica(unlogged=sizes))
            await _send_files(context, peer, *found, on_progress)
        except (OSError, commands.CommandError) as error:
            missing.append(peer.name)
            report_missing(context, missing)
            failures.append(
                msg(
                    "postgresql.unlogged_copy_failed",
                    "cannot copy the unlogged tables to {node} ({error}); if the database starts there, they are "
                    "empty, and {source} quarantines their files",
                    node=peer.name,
                    error=error,
                    source=context.node,
                )
            )
    return failures


def _find_contents(cluster: PostgresCluster) -> tuple[control_data.ControlData, list[Path]] | None:
    """Return the files of the unlogged relations if they are intact, and if resetting them would lose anything."""
    if not preservation.has_unlogged_contents(cluster):
        return None
    control = control_data.read_control(cluster)
    return (control, preservation.list_unlogged_files(cluster)) if control and control.is_clean_shutdown else None


async def _send_files(
    context: ReplicaContext,
    peer: Peer,
    control: control_data.ControlData,
    files: Sequence[Path],
    on_progress: Callable[[str], None],
) -> None:
    cluster, shutdown = context.cluster, _Shutdown(control.timeline, control.checkpoint)
    environment = {
        **remote_primary_queries.libpq_environment(context.password, cluster.version),
        "PATH": "/usr/bin:/bin",
    }
    argv = [*cluster.command("psql"), "-Xqw", "-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=terse", "-d"]
    argv.append(f"{remote_primary_queries.conninfo(cluster, peer)} dbname=postgres")

    async def write(part: int | str, content: bytes) -> None:
        script = _WRITE_SCRIPT.format(
            name=shutdown.file_name(part), system=control.system_id, content=base64.b64encode(content).decode()
        )
        await async_commands.run(
            argv, timeout=CHUNK_TIMEOUT_SECONDS, stdin=script.encode(), environment=environment, cwd="/"
        )

    chunks = _pack(cluster.data, files)
    for number in count():
        on_progress(
            msg(
                "postgresql.copying_unlogged",
                "copying the unlogged tables to {node} ({size} MiB sent)",
                node=peer.name,
                size=number * CHUNK_BYTES >> 20,
            )
        )
        if not (chunk := await cluster.threads.run(next, chunks, b"")):
            await write(_END, str(number).encode())
            return
        await write(number, chunk)


def _pack(data: Path, files: Sequence[Path]) -> Iterator[bytes]:
    """Yield compressed chunks. Each has a line with the name, offset and length of its pieces, and then their bytes."""
    pieces, content = list[tuple[str, int, int]](), bytearray()

    def finish_chunk() -> bytes:
        chunk = zlib.compress(json.dumps(pieces).encode() + b"\n" + content, 1)
        pieces.clear()
        content.clear()
        return chunk

    for file in files:
        with open(os.open(file, os.O_RDONLY | os.O_NOFOLLOW), "rb") as reader:
            while (piece := reader.read(CHUNK_BYTES - len(content))) or not reader.tell():
                pieces.append((str(file.relative_to(data)), reader.tell() - len(piece), len(piece)))
                content += piece
                if len(content) == CHUNK_BYTES:
                    yield finish_chunk()
                if not piece:
                    break
    if pieces:
        yield finish_chunk()


async def quarantine_unless_received(context: ReplicaContext, primary: Peer) -> None:
    """Keep the unlogged relations of a former primary, which its start as a standby would empty.

    Raise ``UpstreamUnavailable`` if the new primary cannot be asked.
    """
    cluster = context.cluster
    if (found := await cluster.threads.run(_find_contents, cluster)) is None:
        return
    control, files = found
    receipt = _Shutdown(control.timeline, control.checkpoint).file_name(_RECEIPT)
    sql = f"select (pg_stat_file('{receipt}', true)).size is not null"
    if await remote_primary_queries.query_value(cluster, primary, context.password, sql) != "t":
        reason = msg(
            "postgresql.unlogged_not_received",
            "{node} did not receive the unlogged tables, which are empty there",
            node=primary.name,
        )
        await cluster.threads.run(context.quarantine_writer.move_relation_files, reason, files, _README)


# ---------------------------------------------------------------- the new primary
async def install_unlogged_tables(context: ReplicaContext) -> bool:
    """Give a standby that has replayed all its WAL the files that it was sent. Return whether it had to be stopped."""
    cluster = context.cluster
    if not (staged := await cluster.threads.run(_list_staged, cluster)):
        return False
    shutdown = max((shutdown for shutdown, part in staged.values() if part == _END), default=None)
    replayed = await context.server.session.query_value("select (pg_last_wal_replay_lsn() - '0/0')::bigint")
    if shutdown is None or not 0 < replayed - shutdown.checkpoint <= _MAX_CHECKPOINT_BYTES:
        await cluster.threads.run(remove_chunks, cluster)  # They may have filled the disk.
        if shutdown is not None and replayed <= shutdown.checkpoint:  # The end of the WAL did not arrive.
            await _offer_to_turn_back(context)
        return False
    # A running server may still have to sync an init fork, and panics if that has been renamed.
    await context.server.stop(STOP_TIMEOUT_SECONDS)
    await cluster.threads.run(_begin_installation, cluster, shutdown)
    try:
        allowed = await cluster.threads.run(_check_position, cluster, shutdown)
        for number in range(int(await cluster.threads.run(_read_staged, cluster, shutdown, _END))):
            context.set_state(
                ReplicaState.STARTING,
                msg(
                    "postgresql.installing_unlogged",
                    "installing the unlogged tables ({size} MiB written)",
                    size=number * CHUNK_BYTES >> 20,
                ),
            )
            await cluster.threads.run(_unpack, cluster, shutdown, number, allowed)
        await cluster.threads.run(_finish_installation, cluster, shutdown)
    except (OSError, ValueError, zlib.error) as error:  # The sender keeps them.
        log.warning("%s: cannot install the unlogged tables: %s", cluster.name, error)
        await cluster.threads.run(_begin_installation, cluster, shutdown)
        await cluster.threads.run(remove_chunks, cluster)
        await _offer_to_turn_back(context)
    return True


def _begin_installation(cluster: PostgresCluster, shutdown: _Shutdown) -> None:
    """Undo an earlier attempt. While the init forks are visible, PostgreSQL discards whatever has been written."""
    (cluster.data / shutdown.file_name(_RECEIPT)).unlink(missing_ok=True)
    preservation.restore_init_forks(cluster)
    for file in preservation.list_unlogged_files(cluster):
        file.unlink()


def _check_position(cluster: PostgresCluster, shutdown: _Shutdown) -> set[Path]:
    """Return the init forks. Raise ``ValueError`` unless the server has stopped at the primary's last checkpoint."""
    control = control_data.read_control(cluster)
    if (
        control is None
        or not control.is_clean_standby_shutdown
        or (control.timeline, control.checkpoint) != shutdown
        or control.min_recovery_timeline > shutdown.timeline
    ):
        raise ValueError(f"the files belong to {shutdown}, but the server has {control}")
    return set(preservation.list_init_forks(cluster))


def _read_staged(cluster: PostgresCluster, shutdown: _Shutdown, part: int | str) -> bytes:
    return read_regular(cluster.data / shutdown.file_name(part), None)[_COPY_HEADER_BYTES:-_COPY_TRAILER_BYTES]


def _unpack(cluster: PostgresCluster, shutdown: _Shutdown, number: int, init_forks: set[Path]) -> None:
    header, _, content = zlib.decompress(_read_staged(cluster, shutdown, number)).partition(b"\n")
    start = 0
    for name, offset, length in json.loads(header):
        if (fork := preservation.init_fork_of(file := cluster.data / name)) is None or fork not in init_forks:
            raise ValueError(f"{name!r} is not a file of an unlogged relation")
        flags = os.O_WRONLY | os.O_NOFOLLOW | (0 if offset else os.O_CREAT | os.O_EXCL)
        with open(os.open(file, flags, 0o600), "wb") as writer:
            if not offset:
                model = fork.lstat()
                os.fchown(writer.fileno(), model.st_uid, model.st_gid)
                os.fchmod(writer.fileno(), model.st_mode & 0o640)
            writer.seek(offset)
            writer.write(content[start : (start := start + length)])
            writer.flush()
            os.fsync(writer.fileno())


def _finish_installation(cluster: PostgresCluster, shutdown: _Shutdown) -> None:
    for directory in {fork.parent for fork in preservation.list_init_forks(cluster)}:
        sync_directory(directory)
    if full_directory := data_directories.find_full_directory(cluster):
        raise ValueError(f"they would leave no space for a promotion in {full_directory}")
    if not preservation.hide_complete_relations(cluster):
        raise ValueError("a relation has no file")
    write_file(cluster.data / shutdown.file_name(_RECEIPT), "", cluster.user)


def _list_staged(cluster: PostgresCluster) -> dict[Path, tuple[_Shutdown, str]]:
    matches = ((file, _STAGED_NAME.fullmatch(file.name)) for file in cluster.data.glob(f"{_PREFIX}.*"))
    return {file: (_Shutdown(int(found[1]), int(found[2])), found[3]) for file, found in matches if found}


def remove_chunks(cluster: PostgresCluster) -> None:
    """Remove all that the server was sent. The receipt stays, because the former primary may ask much later."""
    for file, (_, part) in _list_staged(cluster).items():
        if part != _RECEIPT:
            file.unlink(missing_ok=True)


async def remove_outdated_files(context: ReplicaContext) -> None:
    """On a standby, keep removing the chunks and receipts of checkpoints that its WAL has passed."""

    def remove(position: int) -> None:
        for file, (shutdown, _) in _list_staged(context.cluster).items():
            if position > shutdown.checkpoint + _MAX_CHECKPOINT_BYTES:
                file.unlink(missing_ok=True)

    while True:
        await anyio.sleep(CLEANUP_SECONDS)
        with suppress(OSError):  # The role reports a faulty disk.
            await context.cluster.threads.run(remove, context.status.position)
