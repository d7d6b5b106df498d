"""The forecast that ``hasys cluster site recover`` prints for each group: the node on which it starts, and the data it
loses.
"""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime

from hasys.api.schema.kinds import Ref
from hasys.config import NodeConfig
from hasys.conversion.placement_input import group_of
from hasys.directories.storage.local_replica import read_lag
from hasys.model.cluster_view import Group
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.placement.replicated_data import data_of, is_in_sync
from hasys.placement.replicated_data.base import ReplicatedData
from hasys.placement.replicated_data.directories import Directories
from hasys.resources.postgresql.last_replayed_commit_time import is_consistent_replica, recovery_point
from hasys.resources.postgresql.local_instance_discovery import find_cluster
from hasys.store.sites.replica_selection import choose_recovery_node
from hasys.store.state_machine import ClusterStateMachine

STARTS_HERE = msg("takeover_forecast.starts_here", "starts here")
LOST_AFTER = "loses all writes after"
"""The words before the time from which writes are lost. The disaster tests verify that time."""


@dataclass(frozen=True, slots=True)
class LocalReplicaState:
    """The state of one replica on this node, read from the replica itself."""

    until: int = 0
    """The replica has every write up to this time, in Unix seconds. 0 means that the time is unknown."""
    clock: str = ""
    """The node whose clock that time was read from."""
    fault: str = ""
    """The reason why the group cannot start from this replica, or "" if it can."""


@dataclass(frozen=True, slots=True)
class TakeoverForecast:
    """The predicted outcome of a site takeover for one group: where it starts, and which data it loses."""

    group: str
    text: str
    local_is_usable: bool


def forecast_takeover(state: ClusterStateMachine, config: NodeConfig) -> list[TakeoverForecast]:
    """Return the outcome for each group that has a node at this member's site."""
    site_nodes = {obj.node.metadata.name for obj in state.list("Node") if obj.node.spec.site == config.me.site}
    forecasts = []
    for obj in state.list("Group"):
        name = obj.group.metadata.name
        group = group_of(obj.group, state.members_of(name))
        if group.owner or not any(candidate.node in site_nodes for candidate in group.candidates):
            continue
        local_data = data_of(group) if group.find_candidate(config.name) else []
        replicas = [replica for data in local_data if (replica := _inspect_local_replica(data, state, config))]
        usable = not any(replica.fault for replica in replicas)
        if state.primary_site == config.me.site:  # It had handed over, so complete replicas are still complete.
            forecasts.append(TakeoverForecast(name, STARTS_HERE, usable))
            continue
        node = choose_recovery_node(group, site_nodes, config.name, local_is_usable=usable)
        text = describe_start_from_replicas(group, node, config.name, replicas)
        if node and (overwritten := [data.name for data in data_of(group) if not data.keeps_diverged_data]):
            text += "; " + msg(
                "takeover_forecast.overwrites_others",
                "{names} can overwrite its data at the other site when that returns, so check its data here first",
                names=", ".join(overwritten),
            )
        forecasts.append(TakeoverForecast(name, text, usable))
    return sorted(forecasts, key=lambda forecast: forecast.group)


def describe_start_from_replicas(group: Group, node: str, local: str, replicas: list[LocalReplicaState]) -> str:
    """Describe how a group would start on ``node`` after a site takeover, and which writes it would lose.

    It starts from the replicas on ``node``, whereas ``replicas`` are those on ``local``.
    """
    if not data_of(group):
        return STARTS_HERE
    if not node:
        fault = next((replica.fault for replica in replicas if replica.fault), "")
        return msg(
            "takeover_forecast.does_not_start",
            "does not start: {cause}",
            cause=fault or msg("takeover_forecast.no_usable_replica", "no node at this site has a usable replica"),
        )
    starts = STARTS_HERE if node == local else msg("takeover_forecast.starts_on", t"starts on {node}")
    if node == local and replicas and all(replica.until for replica in replicas):
        oldest = min(replicas, key=lambda replica: replica.until)
        moment = datetime.fromtimestamp(oldest.until, UTC)
        return msg(
            "takeover_forecast.loses_writes",
            "{starts}; {en_phrase} {time} UTC ({node}'s clock)",
            starts=starts,
            en_phrase=LOST_AFTER,
            time=f"{moment:%Y-%m-%d %H:%M:%S}",
            node=oldest.clock,
        )
    if is_in_sync(group, node) and not all(data.proves_sync for data in data_of(group)):
        return msg(
            "takeover_forecast.unknown_lag",
            t"{starts}; it loses the writes that had not reached its replicas, and hasys cannot tell how many",
        )
    if is_in_sync(group, node):
        return msg("takeover_forecast.was_in_sync", t"{starts}; its replicas were in sync at the last contact")
    return msg(
        "takeover_forecast.unknown_loss",
        t"{starts}; its replicas were not in sync, and an unknown amount of data is lost",
    )


def _inspect_local_replica(
    data: ReplicatedData, state: ClusterStateMachine, config: NodeConfig
) -> LocalReplicaState | None:
    """Return how current the replica on this node is, or None if it was in sync and has no timestamp of its own.

    The files of databases and directories tell more than their records.
    """
    group, database = data.group, state.get(Ref("PostgreSQL", data.group.name, data.name))
    if database is not None:
        if data.is_recorded and data.last_primary != config.name:
            system = group.record.copies[data.name].system
            return _inspect_database(data.name, database.postgresql.spec.cluster, system, data.last_primary)
    elif isinstance(data, Directories):
        if replica := _inspect_directories(data, config):
            return replica
    elif not data.is_usable(config.name):
        return LocalReplicaState(
            fault=msg(
                "takeover_forecast.replica_outdated",
                "its replica of {name} here may lack any amount of data; to start from it anyway, then run 'hasys "
                "failover {group} --force --accept-loss --to {node}'",
                name=data.name,
                group=group.name,
                node=config.name,
            )
        )
    return None if data.proves_sync and data.is_in_sync(config.name) else LocalReplicaState()


def _inspect_directories(data: Directories, config: NodeConfig) -> LocalReplicaState | None:
    lag = read_lag(config.data_dir, data.group.name)
    if lag is not None and not lag.mixed:
        return LocalReplicaState(lag.until, lag.clock)
    if lag is not None and lag.modified:
        fault = msg("takeover_forecast.replica_modified", "its replica here was modified while hasys was not running")
    elif lag is not None or data.was_never_replicated_to(config.name):
        fault = msg(
            "takeover_forecast.replica_inconsistent",
            "its replica here was never consistent, or was in the middle of a resync",
        )
    else:
        return None
    return LocalReplicaState(fault=fault)


def _inspect_database(name: str, cluster_name: str, system: str, primary: str) -> LocalReplicaState:
    try:
        cluster = find_cluster(cluster_name)
        if not is_consistent_replica(cluster, system):
            return LocalReplicaState(
                fault=msg("takeover_forecast.no_consistent_replica", t"this node has no consistent replica of {name}")
            )
        return LocalReplicaState(asyncio.run(recovery_point(cluster)), primary)
    except HasysError, OSError:
        return LocalReplicaState()  # A failed inspection must not block recovery; the loss is reported as unknown.
