"""The loop that the backup tasks of both roles share, which follows changes of ``spec.backup``."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import closing, suppress
from functools import partial

import anyio

from hasys.model.coded_messages import msg
from hasys.model.postgresql_backup_actions import copy_message
from hasys.resources.postgresql import config_maintenance
from hasys.resources.postgresql.backup import archive_slot
from hasys.resources.postgresql.backup.state import backup_spec
from hasys.resources.postgresql.interfaces import ReplicaState
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.side_tasks import run_with_side_tasks
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.v1 import objects_pb2 as pb

POLL_SECONDS = 1.0
"""The interval between checks of state that the agent has in memory."""
CHECK_SECONDS = 5.0
"""The interval between queries to the local server."""
REFRESH_SECONDS = 600.0
"""The interval between reads of the repository."""
RETRY_SECONDS = 15.0
"""The interval between reads of the repository while there is a problem."""

Task = Callable[[], Awaitable[object]]


async def run_backup_tasks(
    context: ReplicaContext,
    states: Collection[ReplicaState],
    create_tasks: Callable[[pb.PostgreSQLBackup], Sequence[Task]],
) -> None:
    """Run the tasks for the current ``spec.backup`` until cancelled, once the replica has one of ``states``."""

    def reset_report() -> pb.PostgreSQLBackup | None:
        # A change of the spec restarts the role of a primary, so only the report tells that backups were on.
        spec = backup_spec(context.get_spec())
        if spec is None and context.backups.report.location and ReplicaState.PRIMARY in states:
            context.record_event("BackupsTurnedOff", msg("postgresql_backup.spec_removed", "spec.backup was removed"))
        if spec is None:
            report_repository_usable(context)
        context.backups.reset(spec)
        return spec

    try:
        while True:
            spec = reset_report()
            while context.status.state not in states:  # noqa: ASYNC110  # The status has no event.
                await anyio.sleep(POLL_SECONDS)
            if spec is None:
                tasks: Sequence[Task] = [partial(_release_wal, context), partial(_report_withheld_command, context)]
            else:
                tasks = [partial(load_settings, context), *create_tasks(spec)]
            await run_with_side_tasks(partial(_wait_for_change, context, spec), tasks)
    finally:
        reset_report()


def report_repository_problem(context: ReplicaContext, topic: str, text: str) -> None:
    """Set or clear a warning about the repository, and record an event if it is new."""
    was_reported = context.backups.report.repository_unusable
    context.backups.report.repository_unusable |= bool(text)
    if (context.backups.set_warning(topic, text) or not was_reported) and text:
        context.record_event("BackupRepositoryUnusable", text)


def report_repository_usable(context: ReplicaContext) -> None:
    """Record the end of a problem with the repository, which may have begun in another role or under another agent."""
    if context.backups.report.repository_unusable:
        context.backups.report.repository_unusable = False
        context.record_event("ProblemResolved", "BackupRepositoryUnusable")
        context.backups.publish()


async def _wait_for_change(context: ReplicaContext, spec: pb.PostgreSQLBackup | None) -> None:
    while backup_spec(context.get_spec()) == spec:  # noqa: ASYNC110  # The spec has no event.
        await anyio.sleep(POLL_SECONDS)


async def load_settings(context: ReplicaContext) -> None:
    """Load the archive settings now instead of at the next periodic refresh."""
    with closing(Session(context.cluster)) as session, suppress(QueryFailed):
        await config_maintenance.refresh_config(context, session)


async def _report_withheld_command(context: ReplicaContext) -> None:
    while True:
        if stanza := context.backups.withheld_stanza:
            report_repository_problem(context, "repository", copy_message(context.quarantine_writer.group, stanza))
        else:
            report_repository_usable(context)
        await anyio.sleep(POLL_SECONDS)


async def _release_wal(context: ReplicaContext) -> None:
    while True:
        with closing(Session(context.cluster)) as session, suppress(QueryFailed):
            if await archive_slot.release_wal(context, session):
                return
        await anyio.sleep(CHECK_SECONDS)
