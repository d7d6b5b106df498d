"""Determine the time up to which the PostgreSQL replica on this node is known to have every commit."""

from datetime import UTC, datetime

from hasys.resources.disk_threads import DiskThreadPool
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from hasys.util import commands

_LAST_REPLAYED_QUERY = """
select floor(extract(epoch from greatest(pg_last_xact_replay_timestamp(), checkpoint_time)))::bigint
from pg_control_checkpoint()
"""


def is_consistent_replica(cluster: PostgresCluster, system_id: str) -> bool:
    """Return whether the data directory holds a consistent replica of the cluster with this system identifier."""
    control = control_data.read_control(cluster)
    is_inconsistent = control_data.is_rebuild_incomplete(cluster, control_data.read_marker(cluster))
    return control is not None and control.system_id == system_id and not is_inconsistent


async def recovery_point(cluster: PostgresCluster) -> int:
    """Return the time up to which this replica is known to have every commit, or 0 if it cannot be determined.

    The time is in seconds since 1970, by the primary's clock.

    The result is a lower bound. A server that is down or still starting is judged by its last restartpoint.
    """
    session = Session(cluster)
    try:
        return int(await session.query_value(_LAST_REPLAYED_QUERY))
    except QueryFailed:
        return await DiskThreadPool().run(_last_restartpoint, cluster)
    finally:
        session.close()


def _last_restartpoint(cluster: PostgresCluster) -> int:
    # pg_controldata prints local time without a zone.
    environment = {"LC_ALL": "C", "TZ": "UTC", "PATH": "/usr/bin:/bin"}
    argv = [*cluster.command("pg_controldata"), "-D", str(cluster.data)]
    output = commands.run(argv, timeout=30, check=False, environment=environment).stdout
    for line in output.splitlines():
        name, _, value = line.partition(":")
        if name == "Time of latest checkpoint":
            return int(datetime.strptime(value.strip(), "%a %b %d %H:%M:%S %Y").replace(tzinfo=UTC).timestamp())
    return 0
