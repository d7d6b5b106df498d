"""Copy the changes of roles from the clusters' events to the audit log, including those made on the command line."""

import asyncio
import logging
from collections.abc import Sequence

import sqlalchemy as sa

from hasys.api.schema.user_roles import GRANTING_KINDS
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.database import Database
from hasys.manager.database.tables import AUDIT_LOG
from hasys.model.coded_messages import msg
from hasys.model.errors import Unavailable
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger("hasys.manager")

RETRY_SECONDS = 5.0


class GrantAudit:
    """Collects entries in :meth:`on_events`. :meth:`run` writes them, so that a slow database delays no alert."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._pending: set[tuple[float, str, str]] = set()
        """The time, user and text of each entry that is not stored yet."""
        self._has_pending = asyncio.Event()

    async def on_events(self, cluster: WatchedCluster, events: Sequence[pb.Event]) -> None:
        for event in events:
            if event.regarding.kind in GRANTING_KINDS:
                action = msg(
                    "audit.roles_changed",
                    "changed roles in the cluster {cluster}: {message}",
                    cluster=cluster.id,
                    message=event.message,
                )
                self._pending.add((event.time.ToMicroseconds() / 1e6, event.actor, action))
                self._has_pending.set()

    async def run(self) -> None:
        while True:
            await self._has_pending.wait()
            try:
                await self.flush()
            except Unavailable as error:
                log.debug("cannot write the audit log, will retry: %s", error)
                await asyncio.sleep(RETRY_SECONDS)

    async def flush(self) -> None:
        """Store the pending entries that are new. A cluster repeats its events after each reconnection."""
        entries = set(self._pending)

        def write(connection: sa.Connection) -> None:
            query = sa.select(AUDIT_LOG.c.time, AUDIT_LOG.c.person, AUDIT_LOG.c.what)
            rows = connection.execute(query.where(AUDIT_LOG.c.address == "", AUDIT_LOG.c.time >= min(entries)[0]))
            for time, user, action in sorted(entries - {(row.time, row.person, row.what) for row in rows}):
                connection.execute(sa.insert(AUDIT_LOG).values(time=time, person=user, what=action, address=""))

        if entries:
            await self._database.transact(write)
        self._pending -= entries
        if not self._pending:
            self._has_pending.clear()
