"""The parts of a handover that the primary and the standbys have in common."""

import itertools
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

import anyio

from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.postgresql import debian_units
from hasys.resources.postgresql.atomic_file_io import read_file, write_file
from hasys.resources.postgresql.configuration.syntax import with_values
from hasys.resources.postgresql.handover.state import Handover, read_handover
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.side_tasks import run_with_side_tasks
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.util.files import path_exists

POLL_SECONDS = 0.2
"""The interval between checks of a shared server."""
MANAGED_POLL_SECONDS = 1.0
"""The interval between checks for a reversal and for Patroni's slots."""
ROLE_SETTINGS = (
    "synchronous_standby_names",
    "primary_conninfo",
    "primary_slot_name",
    *(f"recovery_target{what}" for what in ("", "_name", "_time", "_xid", "_lsn", "_timeline")),
)
"""The lines of postgresql.conf in which Patroni records the server's role. Patroni writes them again by itself."""
BACKUP_SUFFIX = ".before-revert"
_DROP_IF_UNUSED = (
    "select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = $1 and not active"
)

Role = Callable[[], Awaitable[object]]


async def load_handover(context: ReplicaContext) -> Handover | None:
    return await context.cluster.threads.run(read_handover, context.cluster.data)


async def is_configured_by_hasys(context: ReplicaContext) -> bool:
    return await context.cluster.threads.run(context.settings.persistent_file.exists)


async def run_until_shared(context: ReplicaContext, role: Role, may_interrupt: Callable[[], bool]) -> None:
    """Run the ordinary ``role`` until a reversal begins, and meanwhile drop Patroni's member slots."""
    threads = DiskThreadPool()  # A disk that hangs here must not hold up the calls of the role.

    async def watch() -> None:
        while True:
            await anyio.sleep(MANAGED_POLL_SECONDS)
            if (handover := await threads.run(read_handover, context.cluster.data)) is None:
                return
            if not handover.is_shared:
                await _drop_member_slots(context, threads, handover)
            elif may_interrupt():
                scope.cancel()

    with anyio.CancelScope() as scope:
        await run_with_side_tasks(role, [watch])


async def _drop_member_slots(context: ReplicaContext, threads: DiskThreadPool, handover: Handover) -> None:
    """Drop the slots through which Patroni's standbys streamed, which would otherwise retain WAL forever."""
    directory = context.cluster.data / "pg_replslot"
    names = await threads.run(
        lambda: [name for name in handover.member_slots.values() if path_exists(directory / name)]
    )
    if names and context.server.is_running():
        session = Session(context.cluster)
        try:
            with suppress(QueryFailed):  # The next check retries.
                await drop_unused_slots(session, names)
        finally:
            session.close()


async def drop_unused_slots(session: Session, names: Iterable[str]) -> None:
    for name in names:
        await session.query(_DROP_IF_UNUSED, name)


def set_role_settings(context: ReplicaContext, values: Mapping[str, str]) -> None:
    """Replace :data:`ROLE_SETTINGS` in postgresql.conf with ``values``. The call blocks."""
    settings, file = context.settings, context.cluster.config
    text = settings.without_managed_lines(read_file(file))
    settings.replace_user_text(file, with_values(text, {name: values.get(name) for name in ROLE_SETTINGS}))


def withdraw_configuration(context: ReplicaContext, role_settings: Mapping[str, str]) -> None:
    """Remove hasys's settings from the files of a running server. The call blocks.

    Patroni is about to overwrite the user's files, so they are saved first.
    """
    cluster = context.cluster
    for file in (cluster.config, cluster.hba, cluster.ident):
        _save_copy(context, file)
    set_role_settings(context, role_settings)
    debian_units.restore(cluster)
    context.settings.withdraw()


def _save_copy(context: ReplicaContext, file: Path) -> None:
    """Save a file. An earlier copy is kept under a number, because Patroni may have overwritten the file since."""
    text, copy = context.settings.without_managed_lines(read_file(file)), file.with_name(file.name + BACKUP_SUFFIX)
    if path_exists(copy) and read_file(copy) != text:
        numbered = (copy.with_name(f"{copy.name}.{number}") for number in itertools.count(1))
        copy.rename(next(path for path in numbered if not path_exists(path)))
    write_file(copy, text, context.cluster.user)
