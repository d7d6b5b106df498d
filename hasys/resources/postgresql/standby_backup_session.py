"""Put a running standby into backup mode so that its files can be copied.

See "Making a Base Backup Using the Low Level API" in the PostgreSQL manual.
:mod:`hasys.resources.postgresql.drill_clone` starts a server on the copied files.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.interfaces import ReplicaState, ReplicaStatus
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.sql_session import QueryFailed, Session

CHECKPOINT_TIMEOUT_SECONDS = 3600.0
"""The timeout for the checkpoint of a backup."""
_PG_BACKUP_START_VERSION = 15
"""The first PostgreSQL version that has ``pg_backup_start``."""


class BaseBackup:
    """The base backup interface of one replica."""

    COPY_LAST = ("global/pg_control", "pg_wal")
    """The paths that are copied last, in this order: the control file, then the WAL up to the position in it."""

    def __init__(self, cluster: PostgresCluster, get_status: Callable[[], ReplicaStatus]) -> None:
        self.cluster = cluster
        self._get_status = get_status

    async def directories(self) -> Sequence[str]:
        """Return the directories that hold the replica's files. A separate WAL directory comes last."""
        return await self.cluster.threads.run(_list_directories_to_back_up, self.cluster.data)

    @asynccontextmanager
    async def backup_mode(self, clone: str) -> AsyncIterator[float]:
        """Keep the replica in backup mode while the caller copies its data directory to ``clone``.

        Yield the age of the data in seconds. Raise ``Refused`` if the replica is not a standby or stops during the
        backup.
        """
        status, session, has_new_api = (
            self._get_status(),
            Session(self.cluster),
            self.cluster.version >= _PG_BACKUP_START_VERSION,
        )
        if status.state not in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC):
            detail = concat(": ", status.message) if status.message else ""
            raise Refused(
                msg(
                    "postgresql.replica_not_streaming",
                    "the replica of {cluster} is not streaming from the primary ({state})",
                    cluster=self.cluster.name,
                    state=status.state,
                )
                + detail
            )
        begin = "pg_backup_start('hasys', true)" if has_new_api else "pg_start_backup('hasys', true, false)"
        end = "pg_backup_stop(false)" if has_new_api else "pg_stop_backup(false, false)"
        try:
            await session.query(f"select {begin}", timeout=CHECKPOINT_TIMEOUT_SECONDS)
            yield status.age
            # The SQL is one of two constants.
            label = await session.query_value(f"select labelfile from {end}", timeout=CHECKPOINT_TIMEOUT_SECONDS)  # noqa: S608
        except QueryFailed as e:
            raise Refused(msg("postgresql.clone_failed", "cannot clone the replica: {error}", error=e)) from None
        finally:
            session.close()
        file = Path(clone, "backup_label")
        await self.cluster.threads.run(lambda: write_file(file, label, self.cluster.user, durable=False))


def _list_directories_to_back_up(data: Path) -> Sequence[str]:
    directories = [data.resolve()]
    with suppress(OSError):
        directories += [link.resolve() for link in (data / "pg_tblspc").iterdir() if link.is_symlink()]
    wal = (data / "pg_wal").resolve()
    return [str(path) for path in (*directories, *([wal] if wal.parent != directories[0] else []))]
