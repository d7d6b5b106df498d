"""Collect the situation that ``hasys recover`` diagnoses. The functions block, and change nothing."""

import asyncio
import socket
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from itertools import permutations
from pathlib import Path

from hasys.api.client import Client
from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import ref_of, unwrap_resource
from hasys.api.schema.prose_fields import get_prose
from hasys.cli import cluster_connection
from hasys.cli.output.site_takeover_forecast import forecast_takeover
from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.conversion.placement_input import group_of
from hasys.conversion.records import replica_metadata_of
from hasys.directories.storage.local_replica import read_lag
from hasys.model.coded_messages import concat, msg
from hasys.model.drbd_status import STAND_ALONE
from hasys.model.errors import ConfigRefused, HasysError, Refused, Unavailable, Unknown, Unreached
from hasys.model.farm_names import is_instance
from hasys.model.message_codes import ReasonKind
from hasys.model.placement_records import Phase
from hasys.monitors.default_gateways import read_gateways
from hasys.node.installation.systemd_unit_installer import is_service_installed
from hasys.node.recovery import addresses, database_override, site_takeover, survivor
from hasys.node.recovery.isolation import list_members
from hasys.node.recovery.plan import (
    SERVING_PHASES,
    Action,
    DisconnectedVolume,
    Forecast,
    Risk,
    Situation,
    Step,
    Takeover,
    data_loss,
    describe_incomplete_data,
    inconsistent,
    nodes_off,
    unknown_loss,
    with_killed_programs,
)
from hasys.node.recovery.quorum_override import add_local_observation
from hasys.node.recovery.unfinished_restore import read_remedy
from hasys.node.supervision.process_specs import member_roles
from hasys.observation import own_links
from hasys.placement import replicated_data
from hasys.reconciler.cluster import persistent_object_cache
from hasys.store import service_record
from hasys.store.log.file_operations import LogDirectory
from hasys.store.sites.generations import replay_log
from hasys.store.survivor import Prospect
from hasys.util import grpc_event_loop, systemd
from hasys.util.role_lock import RoleLock
from hasys.util.waiting import Attempts
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.sites.recovery import fetch_member_status
from hasys.workflows.volumes.lookup import list_volumes, query_states

_LEADER_LOSS_SECONDS, _VOLUME_QUERY_SECONDS = 30.0, 15.0


def observe(context_path: Path, config: NodeConfig | None) -> Situation:
    """Return the current situation. ``config`` belongs to the member on this machine, if the user is its root."""
    situation = Situation(host=socket.gethostname())
    if config is not None:
        roles = member_roles(config) if systemd.is_running() and is_service_installed(config) else ()
        links, cached = own_links.read_links(read_gateways()), persistent_object_cache.read_objects(config)
        situation = replace(
            situation,
            node=config.name,
            isolation=links.explain_isolation(config.me, list_members(config), cached),
            lost_networks=links.find_lost_networks(config.name, cached),
            data_times=read_data_times(config),
            stopped_roles=[role for role in roles if not RoleLock(config.run_dir, role).is_held()],
            restore_remedy=read_remedy(config),
        )
    try:
        situation = grpc_event_loop.run(_query_cluster(situation, context_path, config))
    except HasysError as error:
        if config is None and isinstance(error, Unreached | ConfigRefused):
            raise
        silent = _list_stores(config) if config and isinstance(error, Unreached) else ()
        return replace(situation, error=str(error), absent=[m.name for m in silent if m.name != situation.node])
    if config is None or not situation.absent:
        return situation
    if not config.me.runs_groups:
        return replace(situation, node="")
    objects = persistent_object_cache.read_objects(config)
    idle = (obj for obj in objects if ref_of(obj).group not in situation.serving)
    situation = replace(situation, signs_of_life=addresses.find_other_holders(idle, config.me))
    try:
        return replace(situation, takeover=_plan_takeover(situation, context_path, config, objects))
    except (HasysError, OSError) as error:
        return replace(situation, error=str(error))


def read_data_times(config: NodeConfig) -> Mapping[str, int]:
    """Return the last time at which each group's data on this node was known to be current."""
    return (service_record.read(config.data_dir) or service_record.ServiceRecord()).data_times


def _list_stores(config: NodeConfig) -> list[Member]:
    return [member for member in list_members(config) if member.has_store]


async def _ask_members(context_path: Path, config: NodeConfig) -> dict[str, api.StatusResponse]:
    """Return the own view of each member whose store responds."""
    members = _list_stores(config)
    responses = await asyncio.gather(*(fetch_member_status(context_path, member.api_endpoints) for member in members))
    return {member.name: response for member, response in zip(members, responses, strict=True) if response is not None}


async def _query_cluster(situation: Situation, context_path: Path, config: NodeConfig | None) -> Situation:
    async with cluster_connection.connect() as cluster:
        async for _ in Attempts(_LEADER_LOSS_SECONDS):
            views = await _ask_members(context_path, config) if config else {}
            statuses = [
                views[name] for name in sorted(views, key=lambda n: (not views[n].cluster.quorum, n != situation.node))
            ]
            status = statuses[0] if statuses else await cluster.status()
            if not status.cluster.quorum or status.cluster.heir:
                break
            try:
                situation = replace(situation, rival_status=await _ask_rival(cluster, context_path, status))
                return await _probe_addresses(await _query_leader(situation, cluster, status), cluster, config)
            except (Unavailable, Unknown) as error:  # The leader was lost after it had sent the status.
                failure = error
        else:
            raise failure
    serving = {group.name: group.held_by for view in (status, *statuses) for group in view.groups if group.held_by}
    if config is None:
        return replace(situation, status=status, serving=_without_waiting_writes(serving, status))
    groups = _by_name(persistent_object_cache.read_objects(config))
    for name in sorted(groups.keys() - {group.name for group in status.groups}):  # A restarted store may know none.
        status.groups.add(name=name, phase=Phase.BLOCKED.value, stopped=groups[name].status.assignment.stopped)
    await add_local_observation(status)
    for view in status.groups:
        view.stopped |= view.phase == Phase.STOPPED  # The store does not know of a stop without a majority.
    serving = _without_waiting_writes(serving, status)
    absent = [member.name for member in _list_stores(config) if member.name not in (*views, config.name)]
    return replace(situation, status=status, groups=groups, serving=serving, absent=absent)


async def _ask_rival(cluster: Client, context_path: Path, status: api.StatusResponse) -> api.StatusResponse | None:
    views = (await cluster.members()).members if status.cluster.rival else ()
    rival = next((member_from_proto(view.name, view) for view in views if view.name == status.cluster.rival), None)
    return None if rival is None else await fetch_member_status(context_path, rival.api_endpoints)


async def _query_leader(situation: Situation, cluster: Client, status: api.StatusResponse) -> Situation:
    lost = {node.name for node in status.nodes if node.state == "Lost" and node.role == "Voter"}
    nodes = (obj.node for obj in (await cluster.list("Node")).objects)
    return replace(
        situation,
        status=status,
        groups=_by_name((await cluster.list("Group")).objects),
        forecasts=await fetch_forecasts(cluster, status),
        unconfirmed=sorted(lost - {node.metadata.name for node in nodes if node.status.fence_confirmed}),
        volumes=await find_disconnected_volumes(cluster, status),
        held_instances=await _find_held_instances(cluster, status),
    )


async def _probe_addresses(situation: Situation, cluster: Client, config: NodeConfig | None) -> Situation:
    """Add whether a lost node answers for a group that is down, or else the servers that could find that out."""
    status, lost = situation.status, set(situation.unconfirmed)
    if status is None or not lost:
        return situation
    waiting = {g.name: g for g in status.groups if g.phase not in SERVING_PHASES and not lost.isdisjoint(g.nodes)}
    vips = [obj for obj in (await cluster.list("VirtualIP")).objects if ref_of(obj).group in waiting]
    peers = {name for obj in vips for name in waiting[ref_of(obj).group].nodes}
    sites = {node.site for node in status.nodes if node.name in lost}
    probers = [node.name for node in status.nodes if node.name in peers and node.site in sites and node.state != "Lost"]
    if config is None or (probers and config.name not in probers):
        return replace(situation, probers=probers)
    return replace(situation, signs_of_life=await asyncio.to_thread(addresses.find_other_holders, vips, config.me))


async def find_disconnected_volumes(cluster: Client, status: api.StatusResponse) -> list[DisconnectedVolume]:
    """Ask the nodes about the volumes of each group that is down or not redundant. The status shows only one side."""
    suspects = {g.name for g in status.groups if g.phase != Phase.RUNNING or not g.redundant}
    alive, found = {node.name for node in status.nodes if node.state != "Lost"}, []
    for volume in await list_volumes(cluster) if suspects else ():
        nodes = tuple(node for node in volume.nodes if node in alive and volume.group in suspects)
        with suppress(HasysError, TimeoutError):  # The other steps need neither the right to ask nor the answer.
            replies = await asyncio.wait_for(query_states(cluster, replace(volume, nodes=nodes)), _VOLUME_QUERY_SECONDS)
            states = {node: state for node, state in replies.items() if "down" not in state}
            if any(peer["state"] == STAND_ALONE for state in states.values() for peer in state["peers"]):
                found.append(DisconnectedVolume(volume.group, volume.name, list(states)))
    return found


async def _find_held_instances(cluster: Client, status: api.StatusResponse) -> dict[tuple[str, str], str]:
    alive = {node.name for node in status.nodes if node.state != "Lost"}
    return {
        (ref_of(obj).group, node): get_prose(report, "message")
        for kind in {view.kind for group in status.groups for view in group.resources if view.message}
        for obj in (await cluster.list(kind)).objects
        if (resource := unwrap_resource(obj)) is not None
        for node, report in resource.status.copies.items()
        if node in alive and report.held_for_quarantine
    }


def _without_waiting_writes(serving: Mapping[str, str], status: api.StatusResponse) -> dict[str, str]:
    """Leave out the groups that run, but whose writes wait until the peer is known not to take over."""
    kinds = (ReasonKind.WRITES_BLOCKED, ReasonKind.WRITES_PAUSED)
    waiting = {group.name for group in status.groups if group.typed_reason.kind in kinds}
    return {group: node for group, node in serving.items() if group not in waiting}


def _by_name(objects: Iterable[pb.Object]) -> dict[str, pb.Group]:
    groups = (obj.group for obj in objects if obj.HasField("group"))
    return {group.metadata.name: group for group in groups if not is_instance(group.metadata.name)}


async def fetch_forecasts(cluster: Client, status: api.StatusResponse) -> dict[Step, Forecast]:
    """Ask the leader about every operation that could start a group that is down."""
    forecasts = {}
    for group in (group for group in status.groups if group.phase not in SERVING_PHASES):
        move = Action.START if group.stopped else Action.SWITCHOVER
        steps = [Step(Action.RETRY, group.name), Step(move, group.name)]
        steps += [Step(action, group.name, node) for action in (move, Action.FAILOVER) for node in group.nodes]
        diverged = await _describe_divergence(cluster, status, group.name) if group.stopped else {}
        for step in steps:
            if forecast := await _fetch_forecast(cluster, step, is_diverged=bool(diverged)):
                loss = diverged.get(forecast.target)
                forecasts[step] = replace(forecast, loss=loss, is_diverged=True) if loss else forecast
    return forecasts


async def _describe_divergence(cluster: Client, status: api.StatusResponse, group: str) -> dict[str, str]:
    """Return what each of two nodes lacks if both have written to the group's directories without the other.

    The leader counts the replica that was reported first as complete, even if a forced failover has replaced it.
    """
    alive = {node.name for node in status.nodes if node.state != "Lost"}
    replicas = {
        node: replica_metadata_of(replica.directory.notes)
        for resource in map(unwrap_resource, (await cluster.list(group=group)).objects)
        if resource is not None
        for node, replica in resource.status.copies.items()
        if node in alive and replica.HasField("directory")
    }
    return {
        node: msg(
            "recover.directories_diverged",
            "{node} has written alone too; to keep its files instead, run 'hasys recover {group} --to {node}'",
            node=other,
            group=group,
        )
        for node, other in permutations(replicas, 2)
        if replicas[node].has_continued_without(node, other) and replicas[other].has_continued_without(other, node)
    }


async def _fetch_forecast(cluster: Client, step: Step, *, is_diverged: bool) -> Forecast | None:
    is_forced = step.action is Action.FAILOVER
    kind = pb.OperationSpec.Type.Value(step.action.value)
    spec = pb.OperationSpec(type=kind, group=step.group, node=step.node, force=is_forced)
    spec.accept_loss = is_diverged and step.action is Action.START  # The caller describes that loss.
    try:
        response = await cluster.what_if(api.WhatIfRequest(operation=spec))
    except Invalid:  # The operation does not apply to this kind of group.
        return None
    if response.needs:
        loss = get_prose(response, "loss") or get_prose(response, "message")
        spec.accept_loss = True
        return Forecast(step.node, loss, bool((await cluster.what_if(api.WhatIfRequest(operation=spec))).needs))
    group = next((group for group in response.groups if group.name == step.group), None)
    if response.refused or group is None:
        return None
    loss = get_prose(group, "loss")
    return Forecast(step.node if is_forced else group.target, loss)


def _plan_takeover(
    situation: Situation, context_path: Path, config: NodeConfig, objects: Sequence[pb.Object]
) -> Takeover:
    """Return the best mechanism that this cluster supports. Raises ``Refused``."""
    if _needs_site_takeover(config):
        state = site_takeover.plan_takeover(context_path, config, others_are_off=True).state
        has_data = {risk.group for risk in assess_replicas(config, objects, situation.groups)}
        forecasts = forecast_takeover(state, config)
        risks = [data_loss(entry.group, config.name, entry.text) for entry in forecasts if entry.group in has_data]
        notes = [concat(entry.group, " ", entry.text) for entry in forecasts if entry.group not in has_data]
        return Takeover(Action.TAKE_OVER_SITE, risks, notes=notes)
    obstacles = {
        name: msg("recover.not_a_node", "{node} is not one of its nodes", node=config.name)
        for name, group in situation.groups.items()
        if all(node.name != config.name for node in group.spec.nodes)
    }
    for name in situation.groups.keys() - obstacles.keys() - situation.serving.keys():
        if database_override.has_incomplete_data(config, situation.groups[name], objects):
            obstacles[name] = describe_incomplete_data(config.name)
    try:
        return describe_continuation(survivor.plan_continuation(config), obstacles)
    except survivor.OthersRespond:
        raise
    except Refused:  # An override needs neither a log nor a recent cluster level.
        pass
    for name in situation.groups.keys() - obstacles.keys():
        try:
            database_override.check_can_be_promoted(config, name)
        except Refused:
            obstacles[name] = msg(
                "recover.database_needs_majority",
                "its database needs a majority in this cluster; start another member, or run 'hasys "
                "recover --standalone'",
            )
    return Takeover(Action.OVERRIDE_QUORUM, list(assess_replicas(config, objects, situation.groups)), obstacles)


def _needs_site_takeover(config: NodeConfig) -> bool:
    """Return whether another site decides, according to the log. A restarted store does not know it yet."""
    if not config.me.has_store or len({member.site for member in list_members(config)}) < 2:
        return False
    with closing(LogDirectory(config.data_dir)) as directory:
        state = replay_log(directory, config)[0]
    return bool(state.next_generation_starter) or state.primary_site != config.me.site


def describe_continuation(plan: survivor.ContinuationPlan, obstacles: dict[str, str]) -> Takeover:
    node, risks = plan.config.name, list[Risk]()
    cause = ""
    if names := ", ".join(plan.informants):
        cause = msg("recover.known_to_member", t"according to {names}, another server has continued alone")
    for name, prospect in sorted(plan.groups.items()):
        if prospect is Prospect.UNCERTAIN:
            risks.append(unknown_loss(name, node))
        elif prospect in (Prospect.OUTDATED, Prospect.UNUSABLE):
            risks.append(data_loss(name, node, cause))
        if name in plan.frozen and risks and risks[-1].group == name:
            risks[-1] = with_killed_programs(risks[-1], plan.frozen[name])
        if prospect is Prospect.UNUSABLE:
            risks.append(inconsistent(name, node))
    risks += nodes_off(plan.absent)  # The log can name a member that the agent has not heard of.
    note = msg(
        "recover.may_lack_changes",
        t"if you changed the configuration of hasys just before the outage, {node} may lack that change",
    )
    return Takeover(Action.CONTINUE_ALONE, risks, obstacles, [note] if plan.may_lack_changes else [])


def assess_replicas(config: NodeConfig, objects: Sequence[pb.Object], names: Collection[str]) -> Iterator[Risk]:
    """Yield what starting the named groups here can lose, according to the agent's cache and this node's records."""
    for name, stored in _by_name(objects).items():
        group = group_of(stored, {ref: obj for obj in objects if (ref := ref_of(obj)).group == name})
        if name not in names or not (all_data := replicated_data.data_of(group)):
            continue
        lag = read_lag(config.data_dir, name)
        is_current = all(
            data.is_in_sync(config.name) and (data.proves_sync or data.last_primary == config.name) for data in all_data
        )
        try:
            database_override.check_in_sync(config, name)
        except Refused:
            is_current = False
        yield unknown_loss(name, config.name) if is_current and lag is None else data_loss(name, config.name)
        if lag is not None and lag.mixed and not lag.modified:
            yield inconsistent(name, config.name)
