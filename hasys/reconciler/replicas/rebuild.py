"""Pass a request of ``hasys data rebuild`` to the replicas on this node."""

import anyio

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.replica_rebuild import RebuildRequest
from hasys.reconciler.replicas.interfaces import DATABASE_REPLICAS, DIRECTORY_REPLICAS
from hasys.resources.kind_registration import NodeServices
from hasys.util.waiting import Attempts

START_WAIT_SECONDS = 15.0
"""How long a request waits for an agent that has just started to supervise its replicas."""


async def rebuild_replicas(request: RebuildRequest, node: str, services: NodeServices) -> None:
    """Rebuild the requested replicas one after another, and return when all are complete. Raises ``HasysError``."""
    # The wait must end before the request times out, because the user is then told that the rebuild continues.
    time_left = anyio.current_effective_deadline() - anyio.current_time()
    async for _ in Attempts(min(START_WAIT_SECONDS, time_left / 2)):
        databases, directories = services.get(DATABASE_REPLICAS), services.get(DIRECTORY_REPLICAS)
        present = databases.replicas_of(request.group) if databases else ()
        replicas = [replica for replica in present if replica.ref.name in request.databases]
        are_following = sum(replica.is_following for replica in replicas) == len(request.databases)
        if are_following and (not request.directories or (directories and directories.is_secondary(request.group))):
            break
    has_directories = directories is not None and directories.has_replica(request.group)
    if len(replicas) < len(request.databases) or (request.directories and not has_directories):
        raise Refused(msg("replica_rebuild.no_replica", t"{node} has no such replica of {request.group}"))
    if request.directories:
        await services[DIRECTORY_REPLICAS].rebuild_replica(request.group)
    for replica in replicas:
        await replica.rebuild()
