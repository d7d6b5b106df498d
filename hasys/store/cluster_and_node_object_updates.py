"""Bootstrap the Cluster and Node objects, and keep them consistent with the membership, level and timings."""

import secrets
from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Any

from hasys.api.schema import max_supported_cluster_level
from hasys.api.schema.kinds import Ref, copy_object, wrap
from hasys.api.schema.protobuf_time_conversion import (
    detection_to_proto,
    duration,
    now,
    seconds,
    timing_of,
    timing_to_proto,
)
from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_from_proto, member_to_node_spec
from hasys.conversion.records import set_fields
from hasys.model import cluster_level
from hasys.model.detection import detection_seconds, needs_agreed_ttl
from hasys.model.timing import Timing
from hasys.store import cluster_policy
from hasys.store.leader.decision_writer import cluster_event
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2


def build_object_sync_command(
    config: NodeConfig,
    machine: ClusterStateMachine,
    stores: tuple[Member, ...] | None = None,
    levels: Mapping[str, int] = MappingProxyType({}),
) -> store_pb2.Command | None:
    """Return the command that creates the Cluster object or brings the Node objects in line with the members.

    Return None if nothing is missing. ``stores`` holds the members that run a store according to the log, or None while
    node.yaml defines them. The observers in node.yaml are added only once, when the cluster is created. ``levels``
    holds the level of each connected member; a new cluster starts at the level that all of them support.
    """
    command = store_pb2.Command(id=secrets.token_hex(8), actor="controller", time=now())
    if machine.cluster() is None:
        spec = pb.ClusterSpec(
            profile=config.profile,
            timing=timing_to_proto(config.initial_cluster_timing()),
            detection=detection_to_proto(config.detection),
            last_node=pb.ClusterSpec.Serve,
        )
        status = pb.ClusterStatus(level=max_supported_cluster_level.highest_common_level(levels.values()))
        cluster = pb.Cluster(metadata=pb.Metadata(name=config.cluster), spec=spec, status=status)
        command.mutations.add(put_spec=wrap(cluster), expect_absent=True)
        event = cluster_event("ClusterCreated", name=config.cluster, profile=config.profile)
        command.mutations.add(record=event)
        for member in config.members:
            _sync_node(command, member, machine)
        return command
    for member in config.store_members if stores is None else stores:
        _sync_node(command, member, machine)
    if stores is not None:
        _delete_removed_member_nodes(command, {m.name for m in stores}, machine)
    return command if command.mutations else None


def _sync_node(command: store_pb2.Command, member: Member, machine: ClusterStateMachine) -> None:
    stored = machine.get(Ref("Node", "", member.name))
    if stored is None:
        node = pb.Node(metadata=pb.Metadata(name=member.name), spec=member_to_node_spec(member))
        command.mutations.add(put_spec=wrap(node), expect_absent=True)
        return
    desired = copy_object(stored)
    desired.node.spec.CopyFrom(member_to_node_spec(member, drained=stored.node.spec.drained))
    if desired != stored:
        command.mutations.add(put_spec=desired, expect_version=stored.node.metadata.resource_version)
        command.mutations.add(record=cluster_event("MembersChanged", node=member.name))


def _delete_removed_member_nodes(command: store_pb2.Command, stores: set[str], machine: ClusterStateMachine) -> None:
    """Delete the Node objects of members that were removed from the log's membership, and record removed servers."""
    servers = set()
    for obj in machine.list("Node"):
        name = obj.node.metadata.name
        if (member := member_from_proto(name, obj.node.spec)).has_store and name not in stores:
            command.mutations.add(delete=pb.Key(kind="Node", name=name))
            command.mutations.add(record=cluster_event("MembersChanged", node=name))
            if member.is_administration_server:
                servers.add(name)
    cluster = machine.cluster()
    if servers and cluster is not None:
        desired = wrap(cluster)
        desired.cluster.status.removed_servers.extend(sorted(servers.difference(cluster.status.removed_servers)))
        command.mutations.add(put_status=desired, expect_version=cluster.metadata.resource_version)


def build_cluster_id_command(config: NodeConfig, machine: ClusterStateMachine) -> store_pb2.Command | None:
    """Return the command that writes the cluster ID into the cluster's status, or None if it is already there."""
    cluster = machine.cluster()
    if cluster is None or cluster.status.cluster_id:
        return None
    return _build_cluster_status_command(cluster, cluster_id=config.cluster_id)


def build_lower_ttl_max_command(machine: ClusterStateMachine) -> store_pb2.Command | None:
    """Return the command that lowers ``ttl_max``, the longest TTL of any live lease, to the current TTL.

    This is the second write of a timing change. Return None if it is not needed.

    The caller has established that all grants with a longer TTL have expired.
    """
    cluster = machine.cluster()
    if cluster is None or seconds(cluster.status.ttl_max) <= timing_of(cluster.spec).ttl:
        return None
    return _build_cluster_status_command(cluster, ttl_max=duration(timing_of(cluster.spec).ttl))


def build_generation_gap_command(machine: ClusterStateMachine, generations_behind: int) -> store_pb2.Command | None:
    """Return the command that records how far the cluster generation is behind another site's, or None.

    The gap is stored because the next leader may no longer see that site.
    """
    cluster = machine.cluster()
    return (
        _build_cluster_status_command(cluster, behind=generations_behind)
        if cluster is not None and generations_behind > machine.generations_behind
        else None
    )


def build_raise_level_command(
    config: NodeConfig, machine: ClusterStateMachine, stores: tuple[Member, ...] | None, levels: Mapping[str, int]
) -> store_pb2.Command | None:
    """Return the command that raises the cluster level once every member has reported a higher one, or None.

    A level from before 0.6.0 rises to ``BASE_LEVEL`` although members are absent: this version uses those features.
    """
    cluster = machine.cluster()
    if cluster is None or cluster.status.level >= max_supported_cluster_level.LEVEL:
        return None
    names = {m.name for m in (config.store_members if stores is None else stores)}
    supported = max_supported_cluster_level.highest_common_level(
        levels.get(name, cluster_level.BASE_LEVEL) for name in names
    )
    if supported <= cluster.status.level:
        return None
    command = _build_cluster_status_command(cluster, level=supported)
    command.mutations.add(record=cluster_event("LevelRaised", name=cluster.metadata.name, level=str(supported)))
    return command


def _build_cluster_status_command(cluster: pb.Cluster, **values: Any) -> store_pb2.Command:
    """Return a command that sets fields of the cluster's status, provided that the object has not changed."""
    desired = wrap(cluster)
    set_fields(desired.cluster.status, values)
    command = store_pb2.Command(id=secrets.token_hex(8), actor="controller", time=now())
    command.mutations.add(put_status=desired, expect_version=cluster.metadata.resource_version)
    return command


def detection_time(config: NodeConfig, machine: ClusterStateMachine) -> float:
    """Return the detection time that is in effect, in seconds."""
    mode, timing = cluster_policy.current_record(machine, config).mode, current_timing(config, machine)[0]
    if needs_agreed_ttl(mode.policy):
        timing = replace(timing, ttl=mode.ttl or config.initial_cluster_timing().ttl)
    return detection_seconds(timing, mode.policy)


def current_timing(config: NodeConfig, machine: ClusterStateMachine) -> tuple[Timing, float]:
    """Return the cluster's timing settings in effect, and the longest TTL that an unexpired lease may have.

    Both come from the Cluster object, or from node.yaml until that object exists.
    """
    cluster = machine.cluster()
    if cluster is None:
        timing = config.initial_cluster_timing()
        return timing, timing.ttl
    timing = timing_of(cluster.spec)
    return timing, max(timing.ttl, seconds(cluster.status.ttl_max))
