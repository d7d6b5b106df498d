"""Fill an empty replica from a backup and the WAL archive, which spares the primary a base backup."""

import logging
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.data_restore import DatabaseStamp
from hasys.model.errors import HasysError
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.resources.postgresql import control_data, remote_primary_queries
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.interfaces import Peer, ReplicaState
from hasys.resources.postgresql.remote_primary_queries import UpstreamState
from hasys.resources.postgresql.replica_context import ReplicaContext
from hasys.resources.postgresql.replication_decisions import is_ancestor, is_wal_removed
from hasys.resources.postgresql.restore.recovery import AUTO_CONF, CurrentHistory, Recovery
from hasys.resources.postgresql.restore.staging_area import StagingArea
from hasys.resources.postgresql.restore.stamp import STAMP_NAME, write_stamp
from hasys.util import dataclass_json

log = logging.getLogger(__name__)

MAX_PASSES = 3
"""The number of times that the replica replays the archive in order to reach WAL that the primary still has."""


async def restore_replica(
    context: ReplicaContext, peer: Peer, primary: UpstreamState, wal_dir: Path | None, cause: str
) -> bool:
    """Restore the newest usable backup into the replica's empty directories, and return whether it can now stream.

    After a failure, the directories may hold files.
    """
    area, cluster = StagingArea(context.cluster, "clone"), context.cluster

    def on_progress(label: str, _: object) -> None:
        message = msg("postgresql_restore.cloning", t"restoring backup {label}: {cause}")
        context.set_state(ReplicaState.COPYING, message)

    recovery = Recovery(context, area, cluster.threads, on_progress, in_place=True, wal_dir=wal_dir)
    try:
        for _ in range(MAX_PASSES):
            current = CurrentHistory(primary.system_id, primary.timeline, primary.forks, primary.segment_size)
            result = await recovery.run(RecoveryTarget(), current)
            position = control_data.parse_lsn(result.lsn)
            primary = await remote_primary_queries.query_state(
                cluster, peer, context.node, context.password, position=position
            )
            if is_ancestor(result.timeline, position, primary) and not is_wal_removed(position, primary):
                settings = await remote_primary_queries.query_auto_conf(cluster, peer, context.password)
                await cluster.threads.run(write_file, cluster.data / AUTO_CONF, settings, cluster.user)
                sql = f"select coalesce(pg_read_file('{STAMP_NAME}', 0, 4096, true), '{{}}')"  # It is not in the WAL.
                if (stamp := await remote_primary_queries.query_value(cluster, peer, context.password, sql)) != "{}":
                    parsed = dataclass_json.decode(DatabaseStamp, stamp.encode())
                    await cluster.threads.run(write_stamp, cluster.data, parsed, cluster.user)
                return True
        log.warning("%s: the WAL archive is too far behind %s; taking a base backup instead", cluster.name, peer.name)
    except (HasysError, OSError) as e:
        log.warning("%s: cannot restore a backup; taking a base backup instead: %s", cluster.name, e)
    finally:
        await cluster.threads.run(area.remove)
    return False
