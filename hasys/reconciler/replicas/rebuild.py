"""Pass a request of ``hasys replica rebuild`` to the replicas on this node."""

from __future__ import annotations

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.replica_rebuild import RebuildRequest
from hasys.reconciler.replicas.directory.manager import DirectoryReplicaManager
from hasys.reconciler.replicas.postgresql.manager import PostgresReplicaManager


async def rebuild_replicas(
    request: RebuildRequest, node: str, databases: PostgresReplicaManager, directories: DirectoryReplicaManager
) -> None:
    """Rebuild the requested replicas one after another, and return when all are complete. Raises ``HasysError``."""
    replicas = [replica for replica in databases.replicas_of(request.group) if replica.ref.name in request.databases]
    if len(replicas) < len(request.databases) or (request.directories and not directories.has_replica(request.group)):
        raise Refused(
            msg("replica_rebuild.no_replica", "{node} has no such replica of {group}", node=node, group=request.group)
        )
    if request.directories:
        await directories.rebuild_replica(request.group)
    for replica in replicas:
        await replica.rebuild()
