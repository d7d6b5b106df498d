"""Change the replication settings of a running PostgreSQL database."""

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema.protobuf_time_conversion import duration
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.postgresql.lookup import Database, find_database
from hasys.workflows.progress import with_timeout

if TYPE_CHECKING:
    from hasys.api.client import Client

MIN_QUORUM_NODES = 3
"""The number of nodes from which a quorum differs from a single synchronous standby."""
POLL_SECONDS = 0.2
"""The interval between checks of the replica record."""


@dataclass(frozen=True, slots=True)
class ReplicationChange:
    """The settings to change. None leaves a setting as it is."""

    mode: str | None = None
    max_lag: float | None = None
    remote_synchronous: str | None = None


def plan_change(database: Database, change: ReplicationChange, sites: dict[str, str]) -> pb.PostgreSQL:
    """Return the resource with the new settings. ``sites`` has the site of each node. Raise ``Refused``."""
    resource = pb.PostgreSQL(metadata=database.resource.metadata, spec=database.resource.spec)
    resource.metadata.resource_version = 0  # The reports of the replicas keep changing it.
    spec = resource.spec
    if change.mode is not None:
        spec.replication = pb.PostgreSQLSpec.Replication.Value(change.mode)
    if change.max_lag is not None:
        spec.max_lag.CopyFrom(duration(change.max_lag))
    elif spec.replication != pb.PostgreSQLSpec.Asynchronous:
        spec.ClearField("max_lag")
    if change.remote_synchronous is not None:
        spec.remote_synchronous = pb.PostgreSQLSpec.RemoteSynchronous.Value(change.remote_synchronous)
    nodes, site = database.group.spec.nodes, sites.get(database.record.primary, "")
    automatic = {node.name for node in nodes if node.HasField("takeover") and node.takeover == pb.GroupNode.Auto}
    count = sum(sites.get(node.name) == site or node.name in automatic for node in nodes)
    if change.mode == "Quorum" and count < MIN_QUORUM_NODES:
        raise Refused(
            msg(
                "postgresql_replication.too_few_nodes",
                "a quorum needs at least 3 nodes at the site of the primary, and {group} has {count}; add a node to "
                "the group, or use the mode Synchronous",
                group=database.group.metadata.name,
                count=count,
            )
        )
    return resource


async def change_replication(cluster: Client, name: str, change: ReplicationChange, timeout: float) -> None:
    """Store the new settings, and wait until a running primary uses the new mode. Raise ``Refused`` or ``TimedOut``."""
    database = await find_database(cluster, name)
    sites = {obj.node.metadata.name: obj.node.spec.site for obj in (await cluster.list("Node")).objects}
    await cluster.apply([pb.Object(postgresql=plan_change(database, change, sites))])

    async def wait_for_mode() -> None:
        while not is_mode_in_effect(await find_database(cluster, name)):  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)

    if change.mode is not None and not database.group.status.assignment.stopped:
        reason = msg(
            "postgresql_replication.not_in_effect",
            t"the mode is stored, but too few standbys have caught up; see 'hasys postgresql status {name}'",
        )
        await with_timeout(timeout, wait_for_mode(), lambda: reason)


def is_mode_in_effect(database: Database) -> bool:
    """Return whether the replica record has the standbys that the mode in the spec calls for."""
    record = database.record
    match database.resource.spec.replication:
        case pb.PostgreSQLSpec.Asynchronous:
            return not (record.partner or record.acknowledgements)
        case pb.PostgreSQLSpec.Quorum:
            return bool(record.acknowledgements)
    return bool(record.partner)
