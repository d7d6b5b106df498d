"""The backup tasks of a standby: retain unarchived WAL, serve the data files, and check the repository."""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import anyio

from hasys.model.errors import HasysError
from hasys.resources.postgresql.backup import archive_slot, file_server, role_loop
from hasys.resources.postgresql.backup.setup_checks import check_standby
from hasys.resources.postgresql.interfaces import ReplicaRecordStore, ReplicaState
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.sql_session import QueryFailed
from hasys.v1 import objects_pb2 as pb

STREAMING_STATES = (ReplicaState.IN_SYNC, ReplicaState.FOLLOWING)


async def support_backups(context: ReplicaContext, store: ReplicaRecordStore) -> None:
    """Run the backup tasks of a standby until cancelled."""

    def create_tasks(spec: pb.PostgreSQLBackup) -> Sequence[role_loop.Task]:
        return (
            partial(_retain_unarchived_wal, context, store),
            partial(_check_repository, context, store, spec),
            partial(_accept_new_machine, context, store, spec),
            partial(file_server.serve_files, context, spec),
        )

    await role_loop.run_backup_tasks(context, STREAMING_STATES, create_tasks)


def primary_report(context: ReplicaContext, store: ReplicaRecordStore) -> pb.PostgreSQLBackupStatus:
    """Return the primary's report, or an empty one if it concerns another repository."""
    report = context.backups.get_reports().get(store.record.primary, pb.CopyStatus()).postgresql.backup
    return report if report.location == context.backups.report.location else pb.PostgreSQLBackupStatus()


async def _retain_unarchived_wal(context: ReplicaContext, store: ReplicaRecordStore) -> None:
    while True:
        if context.status.state in STREAMING_STATES:
            with suppress(QueryFailed):  # The role reports a failure.
                position = primary_report(context, store).archived_position
                await archive_slot.retain_wal_from(context, context.server.shared_session, position)
        await anyio.sleep(role_loop.CHECK_SECONDS)


async def _accept_new_machine(context: ReplicaContext, store: ReplicaRecordStore, spec: pb.PostgreSQLBackup) -> None:
    """Let a standby on new hardware archive after a failover, once it has seen its primary archive.

    In a clone of the whole cluster, the primary does not, and only its report from before the cloning says otherwise.
    """
    ownership, threads = context.stanza_ownership, context.cluster.threads
    position = primary_report(context, store).archived_position
    while not spec.read_only and await threads.run(ownership.has_changed_machine, spec):
        await anyio.sleep(role_loop.POLL_SECONDS)
        previous, position = position, primary_report(context, store).archived_position
        if 0 < previous < position:
            with suppress(OSError):  # The next file that the primary archives causes another attempt.
                await threads.run(ownership.claim, spec)
                await role_loop.load_settings(context)


async def _check_repository(context: ReplicaContext, store: ReplicaRecordStore, spec: pb.PostgreSQLBackup) -> None:
    """Warn if this node could not archive after a failover."""
    state = context.backups
    while True:
        if not (system := primary_report(context, store).system):  # The stanza may not exist yet.
            await anyio.sleep(role_loop.POLL_SECONDS)
            continue
        state.report.system = system
        state.publish()
        try:
            await check_standby(context.cluster, spec)
        except HasysError as e:
            role_loop.report_repository_problem(context, "repository", str(e))
            await anyio.sleep(role_loop.RETRY_SECONDS)
        else:
            state.set_warning("repository", "")
            role_loop.report_repository_usable(context)
            await anyio.sleep(role_loop.REFRESH_SECONDS)
