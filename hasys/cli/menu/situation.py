"""Collect the state of the cluster and of this node for ``hasys menu``. No part of it needs a majority."""

from dataclasses import replace

from hasys.cli.cluster_connection import ClusterClient, run_with_client
from hasys.cli.current_status import complete_status
from hasys.cli.menu.repairs import Situation
from hasys.config import NodeConfig
from hasys.config.state.quarantine import Quarantine
from hasys.linux import procfs
from hasys.model.errors import HasysError
from hasys.model.farm_names import is_instance
from hasys.model.placement_records import Phase
from hasys.node.recovery.quorum_override import fetch_overridden_groups
from hasys.node.supervision.process_specs import member_roles
from hasys.reconciler.cluster import persistent_object_cache
from hasys.util.role_lock import RoleLock
from hasys.v1 import api_pb2 as api


def read_situation(config: NodeConfig | None) -> Situation:
    """Return the current situation. ``config`` belongs to the member on this machine, if there is one."""
    try:
        situation = run_with_client(lambda cluster: _query_cluster(cluster, config))
    except HasysError as error:
        situation = Situation(error=str(error))
    if config is None:
        return situation
    return replace(
        situation,
        node=config.name,
        peers=tuple(member.name for member in config.members if member.name != config.name),
        stopped_roles=tuple(role for role, state, _, _ in process_rows(config) if state == "Stopped"),
        quarantined=sum(not entry.origin.is_expected for entry in Quarantine(config.quarantine_index_dir).entries()),
    )


def process_rows(config: NodeConfig) -> list[tuple[str, str, str, str]]:
    """Return the role, state, PID and number of restarts of each hasys process of this node."""
    rows = []
    for role in member_roles(config):
        lock = RoleLock(config.run_dir, role)
        holder = lock.recorded_holder()
        stat = holder and procfs.stat(holder.pid)
        state = "Stopped" if not stat else "Suspended" if stat.state in "Tt" else "Running"
        rows.append((role, state, str(holder.pid) if holder else "-", str(max(0, lock.read_acquisition_count() - 1))))
    return rows


async def _query_cluster(cluster: ClusterClient, config: NodeConfig | None) -> Situation:
    status = await cluster.status()
    if status.cluster.quorum or config is None:
        return Situation(await complete_status(status))
    _add_cached_groups(status, config)
    await complete_status(status)
    return Situation(status, overridden=await fetch_overridden_groups(config.guard_socket))


def _add_cached_groups(status: api.StatusResponse, config: NodeConfig) -> None:
    """Add the groups that a restarted store has not loaded, from the agent's cache on disk.

    The observation lists them too, but only while the guard and the agent respond. Without this, the menu
    would claim that the cluster has no groups if one of them is dead or hangs.
    """
    known = {view.name for view in status.groups}
    for group in (obj.group for obj in persistent_object_cache.read_objects(config) if obj.HasField("group")):
        if (name := group.metadata.name) not in known and not is_instance(name):
            status.groups.add(name=name, phase=Phase.BLOCKED.value, stopped=group.status.assignment.stopped)
