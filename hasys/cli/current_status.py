"""The cluster's status for the commands that must also answer without a majority."""

from hasys.cli.cluster_connection import ClusterClient
from hasys.portable import IS_WINDOWS
from hasys.v1 import api_pb2 as api


async def fetch_status(cluster: ClusterClient) -> api.StatusResponse:
    """Return the status, completed by the local guard if there is no majority."""
    return await complete_status(await cluster.status())


async def complete_status(status: api.StatusResponse, group: str = "") -> api.StatusResponse:
    """Add what this machine observes to a status without a majority, which may be limited to one ``group``."""
    if not status.cluster.quorum and not IS_WINDOWS:
        from hasys.node.recovery.quorum_override import add_local_observation

        await add_local_observation(status, group)
    return status
