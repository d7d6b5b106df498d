"""Lets somebody copy the files of a running standby, by PostgreSQL's own interface for backups: "Making a Base Backup
Using the Low Level API" in its manual.

What is copied is opened by :mod:`.opened`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from hasys.model.errors import Refused
from hasys.postgresql.cluster import PostgresCluster
from hasys.postgresql.ownfiles import write_file
from hasys.postgresql.port import ReplicaState, ReplicaStatus
from hasys.postgresql.sql import QueryFailed, Session

COPY_LAST = ("global/pg_control", "pg_wal")
"""Copied after all else, in this order: how far the files reach, and the log up to there."""
CHECKPOINT_TIMEOUT_SECONDS = 3600.0
"""Seconds that its checkpoint may take."""
_PG_BACKUP_START_VERSION = 15
"""The PostgreSQL that calls it ``pg_backup_start``."""


class BaseBackup:
    """Of one copy."""

    def __init__(self, cluster: PostgresCluster, get_status: Callable[[], ReplicaStatus]) -> None:
        self.cluster = cluster
        self._get_status = get_status

    async def directories(self) -> Sequence[str]:
        """Where it has files: the log may have a disk of its own, and comes last."""
        return await self.cluster.threads.run(_list_directories, self.cluster.data)

    @asynccontextmanager
    async def backup_mode(self, clone: str) -> AsyncIterator[float]:
        """Inside the files are copied, those of its data directory to ``clone``; given is the age of the data, in
        seconds. Raises ``Refused`` when the copy is no standby, or ends meanwhile."""
        status, session, has_new_api = (
            self._get_status(),
            Session(self.cluster),
            self.cluster.version >= _PG_BACKUP_START_VERSION,
        )
        if status.state not in (ReplicaState.FOLLOWING, ReplicaState.IN_SYNC):
            detail = f": {status.message}" if status.message else ""
            raise Refused(f"the copy of {self.cluster.name} does not follow the primary ({status.state}){detail}")
        begin = "pg_backup_start('hasys', true)" if has_new_api else "pg_start_backup('hasys', true, false)"
        end = "pg_backup_stop(false)" if has_new_api else "pg_stop_backup(false, false)"
        try:
            await session.query(f"select {begin}", timeout=CHECKPOINT_TIMEOUT_SECONDS)
            yield status.behind
            label = await session.query_value(f"select labelfile from {end}", timeout=CHECKPOINT_TIMEOUT_SECONDS)  # noqa: S608  one of two names
        except QueryFailed as e:
            raise Refused(f"the copy cannot be cloned: {e}") from None
        finally:
            session.close()
        file = Path(clone, "backup_label")
        await self.cluster.threads.run(lambda: write_file(file, label, self.cluster.user, durable=False))


def _list_directories(data: Path) -> Sequence[str]:
    directories = [data.resolve()]
    with suppress(OSError):
        directories += [link.resolve() for link in (data / "pg_tblspc").iterdir() if link.is_symlink()]
    wal = (data / "pg_wal").resolve()
    return [str(path) for path in (*directories, *([wal] if wal.parent != directories[0] else []))]
