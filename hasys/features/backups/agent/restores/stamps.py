"""Keep a service from starting on a replica that has received only the files or only the database of a restore."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from hashlib import sha256

from hasys.api.schema.group_backups import owner_of
from hasys.features.backups.agent.restores.context import RestoreContext
from hasys.model.coded_messages import msg
from hasys.model.data_restore import DatabaseStamp, Stamp
from hasys.model.errors import HasysError, Refused
from hasys.reconciler.replicas.interfaces import DATABASE_REPLICAS
from hasys.resources.replicated_directory.restore_marker import write_stamp
from hasys.v1 import objects_pb2 as pb
lazy from hasys.reconciler.replicas.postgresql.manager import ManagedReplica


def are_mixed(scope: str, files: Stamp, database: DatabaseStamp, timeline: int) -> bool:
    """Return whether only one side has a restore of both. ``timeline`` is the database's, before its promotion."""
    files = files if files.scope == scope else Stamp()
    lacks_database = files.needs_database and 0 < timeline <= files.timeline
    return lacks_database or (database.scope == scope and database.timeline > files.timeline)


class Stamps:
    """The stamps of a group that is starting on this node. The methods raise ``HasysError`` and ``OSError``."""

    def __init__(self, context: RestoreContext, paths: Sequence[str], found: Sequence[Stamp]) -> None:
        self._context, self._paths = context, paths
        self.files = max(found, key=lambda stamp: (stamp.timeline, bool(stamp.restore)), default=Stamp())

    async def note_restore(self, restore_id: str) -> None:
        await self._write(replace(self.files, restore=restore_id))

    async def pair(self, database: ManagedReplica) -> None:
        """Tie the restored files to the committed restore of a database, before that is installed."""
        stamp = DatabaseStamp(self.files.restore, self._get_scope(database), database.record.number)
        await self._write(Stamp(self.files.restore, stamp.scope, stamp.timeline, needs_database=True))
        await (await database.get_replica()).restorer.stamp(stamp)

    async def is_installed(self, database: ManagedReplica) -> bool:
        """Return whether this node's replica of the database comes from the same restore as the files."""
        return (await self._read(database))[0].restore == self.files.restore

    async def check(self, *, accepts: bool = False) -> None:
        """Raise ``Refused`` if the files and a database are mixed, unless the administrator ``accepts`` that."""
        for database in self._list_databases():
            scope, (stamp, timeline) = self._get_scope(database), await self._read(database)
            if scope not in (self.files.scope, stamp.scope):
                continue
            if accepts or await (await database.get_replica()).restorer.read_committed_target(database.record):
                await self._write(Stamp(self.files.restore, scope, max(database.record.number, stamp.timeline)))
            elif are_mixed(scope, self.files, stamp, timeline):
                raise Refused(
                    msg(
                        "data_restore.one_side_restored",
                        "{group} does not start, because {node} has received either the files or the database of a "
                        "restore, but not both; run 'hasys data restore {group}'; if no backup is left, "
                        "'hasys data restore {group} --cancel --accept-loss' starts it as it is",
                        group=self._context.name,
                        node=self._context.agent.node,
                    )
                )

    async def _read(self, database: ManagedReplica) -> tuple[DatabaseStamp, int]:
        try:
            return await (await database.get_replica()).restorer.read_stamp()
        except HasysError, OSError:  # Such a database does not start, and its own error says why.
            return DatabaseStamp(), 0

    def _list_databases(self) -> Iterator[ManagedReplica]:
        agent = self._context.agent
        for item in list(agent.cache.resources(self._context.name).values()):
            if isinstance(item, pb.PostgreSQL):
                yield agent.services[DATABASE_REPLICAS].get_or_create_replica(item)

    def _get_scope(self, database: ManagedReplica) -> str:
        """A new directory has no stamp, and a major upgrade begins the timelines again. Both end the check."""
        resources = self._context.agent.cache.resources(self._context.name).values()
        directories = [item.metadata.uid for item in resources if isinstance(item, pb.ReplicatedDirectory)]
        version = change.generation if (change := database.record.version_change) else 0
        names = owner_of(self._context.group), database.uid, str(version), *sorted((*directories, *self._paths))
        return sha256(" ".join(names).encode()).hexdigest()[:16]

    async def _write(self, stamp: Stamp) -> None:
        for path in self._paths:
            await self._context.in_thread(write_stamp, path, stamp)
        self.files = stamp
