"""The forecast that ``hasys site recover`` prints for each group: the node on which it starts, and the data it
loses.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime
from subprocess import SubprocessError

from hasys.api.schema.kinds import Ref
from hasys.config import NodeConfig
from hasys.directories.storage.local_replica import read_lag
from hasys.model.cluster_view import Group
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.postgresql.last_replayed_commit_time import is_consistent_replica, recovery_point
from hasys.resources.postgresql.local_instance_discovery import find_cluster
from hasys.store.leader.placement_input_conversion import group_of
from hasys.store.sites.replica_selection import choose_recovery_node, has_no_directory_replica, is_in_sync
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
        replicas = (
            _inspect_local_replicas(group, state, config) if group.find_candidate(config.name) is not None else []
        )
        usable = not any(replica.fault for replica in replicas)
        if state.primary_site == config.me.site:  # It had handed over, so complete replicas are still complete.
            forecasts.append(TakeoverForecast(name, STARTS_HERE, usable))
            continue
        node = choose_recovery_node(group, site_nodes, config.name, local_is_usable=usable)
        forecasts.append(
            TakeoverForecast(name, describe_start_from_replicas(group, node, config.name, replicas), usable)
        )
    return sorted(forecasts, key=lambda forecast: forecast.group)


def describe_start_from_replicas(group: Group, node: str, local: str, replicas: list[LocalReplicaState]) -> str:
    """Describe how a group would start on ``node`` after a site takeover, and which writes it would lose.

    It starts from the replicas on ``node``, whereas ``replicas`` are those on ``local``.
    """
    if not group.has_data:
        return STARTS_HERE
    if not node:
        fault = next((replica.fault for replica in replicas if replica.fault), "")
        return msg(
            "takeover_forecast.does_not_start",
            "does not start: {cause}",
            cause=fault or msg("takeover_forecast.no_usable_replica", "no node at this site has a usable replica"),
        )
    starts = STARTS_HERE if node == local else msg("takeover_forecast.starts_on", "starts on {node}", node=node)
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
    if is_in_sync(group, node):
        return msg(
            "takeover_forecast.was_in_sync", "{starts}; its replicas were in sync at the last contact", starts=starts
        )
    return msg(
        "takeover_forecast.unknown_loss",
        "{starts}; its replicas were not in sync, and an unknown amount of data is lost",
        starts=starts,
    )


def _inspect_local_replicas(group: Group, state: ClusterStateMachine, config: NodeConfig) -> list[LocalReplicaState]:
    """Return how current a group's replicas on this node are, to predict the data loss of a site takeover.

    Replicas that the store records as in sync and that have no timestamp of their own are skipped.
    """
    replicas = []
    for name, record in group.record.copies.items():
        database = state.get(Ref("PostgreSQL", group.name, name))
        if database is not None and record.system and record.primary != config.name:
            replicas.append(_inspect_database(name, database.postgresql.spec.cluster, record.system, record.primary))
        elif name not in group.forgotten and not record.can_serve(config.name):
            replicas.append(LocalReplicaState())
    if not group.has_directories:
        return replicas
    members = group.record.directories.members
    if (directories := read_lag(config.data_dir, group.name)) is not None and not directories.mixed:
        replicas.append(LocalReplicaState(directories.until, directories.clock))
    elif directories is not None and directories.modified:
        replicas.append(
            LocalReplicaState(
                fault=msg(
                    "takeover_forecast.replica_modified", "its replica here was modified while hasys was not running"
                )
            )
        )
    elif directories is not None or has_no_directory_replica(group, config.name):
        replicas.append(
            LocalReplicaState(
                fault=msg(
                    "takeover_forecast.replica_inconsistent",
                    "its replica here was never consistent, or was in the middle of a resync",
                )
            )
        )
    elif members and config.name not in members:
        replicas.append(LocalReplicaState())
    return replicas


def _inspect_database(name: str, cluster_name: str, system: str, primary: str) -> LocalReplicaState:
    try:
        cluster = find_cluster(cluster_name)
        if not is_consistent_replica(cluster, system):
            return LocalReplicaState(
                fault=msg(
                    "takeover_forecast.no_consistent_replica",
                    "this node has no consistent replica of {name}",
                    name=name,
                )
            )
        return LocalReplicaState(asyncio.run(recovery_point(cluster)), primary)
    except (HasysError, OSError, SubprocessError):
        return LocalReplicaState()  # A failed inspection must not block recovery; the loss is reported as unknown.
