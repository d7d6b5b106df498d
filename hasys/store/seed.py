"""What the first leader of a cluster writes, and what a leader keeps in step with its node.yaml and the clock."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

from hasys.api.schema.convert import duration, now, seconds, timing_message, timing_of
from hasys.api.schema.kinds import Ref, copy_object, wrap
from hasys.config import Member, NodeConfig
from hasys.config.members import member_from, spec_of
from hasys.model import level
from hasys.model.timing import Timing
from hasys.store.machine import ClusterStateMachine
from hasys.store.records import set_fields
from hasys.store.writing import cluster_event
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2


def sync_objects(
    config: NodeConfig,
    machine: ClusterStateMachine,
    stores: tuple[Member, ...] | None = None,
    levels: Mapping[str, int] = MappingProxyType({}),
) -> store_pb2.Command | None:
    """The cluster object, and Node objects in step with the members; None: all is there. ``stores``: the members with a
    store as the log names them; None: node.yaml names them. Observers of node.yaml are added once, at the beginning.
    ``levels``: what the members that are heard understand; a new cluster begins with what all of them do."""
    command = store_pb2.Command(id=secrets.token_hex(8), actor="controller", time=now())
    if machine.cluster() is None:
        spec = pb.ClusterSpec(profile=config.profile, timing=timing_message(config.seed_timing()))
        status = pb.ClusterStatus(level=level.common_level(levels.values()))
        cluster = pb.Cluster(metadata=pb.Metadata(name=config.cluster), spec=spec, status=status)
        command.mutations.add(put_spec=wrap(cluster), expect_absent=True)
        event = cluster_event("ClusterCreated", name=config.cluster, profile=config.profile)
        command.mutations.add(record=event)
        for member in config.members:
            _sync_node(command, member, machine)
        return command
    for member in config.stores if stores is None else stores:
        _sync_node(command, member, machine)
    if stores is not None:
        _remove_departed(command, {m.name for m in stores}, machine)
    return command if command.mutations else None


def _sync_node(command: store_pb2.Command, member: Member, machine: ClusterStateMachine) -> None:
    stored = machine.get(Ref("Node", "", member.name))
    if stored is None:
        node = pb.Node(metadata=pb.Metadata(name=member.name), spec=spec_of(member))
        command.mutations.add(put_spec=wrap(node), expect_absent=True)
        return
    desired = copy_object(stored)
    desired.node.spec.CopyFrom(spec_of(member, drained=stored.node.spec.drained))
    if desired != stored:
        command.mutations.add(put_spec=desired, expect_version=stored.node.metadata.resource_version)
        command.mutations.add(record=cluster_event("MembersChanged", node=member.name))


def _remove_departed(command: store_pb2.Command, stores: set[str], machine: ClusterStateMachine) -> None:
    """A member that was removed from the log goes from the objects too."""
    for obj in machine.list("Node"):
        name = obj.node.metadata.name
        if member_from(name, obj.node.spec).has_store and name not in stores:
            command.mutations.add(delete=pb.Key(kind="Node", name=name))
            command.mutations.add(record=cluster_event("MembersChanged", node=name))


def record_cluster_id(config: NodeConfig, machine: ClusterStateMachine) -> store_pb2.Command | None:
    """Put the cluster id into the cluster's status, once."""
    cluster = machine.cluster()
    if cluster is None or cluster.status.cluster_id:
        return None
    return _update_status(cluster, cluster_id=config.cluster_id)


def lower_ttl_max(machine: ClusterStateMachine) -> store_pb2.Command | None:
    """The second write after a change of timings: the caller knows that grants with a larger TTL are over."""
    cluster = machine.cluster()
    if cluster is None or seconds(cluster.status.ttl_max) <= timing_of(cluster.spec).ttl:
        return None
    return _update_status(cluster, ttl_max=duration(timing_of(cluster.spec).ttl))


def record_generation_gap(machine: ClusterStateMachine, generations_behind: int) -> store_pb2.Command | None:
    """A later history was met: the next leader may not meet it any more."""
    cluster = machine.cluster()
    return (
        _update_status(cluster, behind=generations_behind)
        if cluster is not None and generations_behind > machine.generations_behind
        else None
    )


def raise_level(
    config: NodeConfig, machine: ClusterStateMachine, stores: tuple[Member, ...] | None, levels: Mapping[str, int]
) -> store_pb2.Command | None:
    """After an upgrade, once every member has told that it understands more than the cluster uses."""
    cluster = machine.cluster()
    if cluster is None or machine.level >= level.LEVEL:
        return None
    names = {m.name for m in (config.stores if stores is None else stores)}
    supported = level.common_level(levels.get(name, level.BASE_LEVEL) for name in names)
    if supported <= machine.level:
        return None
    command = _update_status(cluster, level=supported)
    command.mutations.add(record=cluster_event("LevelRaised", name=cluster.metadata.name, level=str(supported)))
    return command


def _update_status(cluster: pb.Cluster, **values: Any) -> store_pb2.Command:
    """Put these fields into the cluster's status, if it is still as it was read."""
    desired = wrap(cluster)
    set_fields(desired.cluster.status, values)
    command = store_pb2.Command(id=secrets.token_hex(8), actor="controller", time=now())
    command.mutations.add(put_status=desired, expect_version=cluster.metadata.resource_version)
    return command


def current_timing(config: NodeConfig, machine: ClusterStateMachine) -> tuple[Timing, float]:
    """The timing in force and the largest TTL that may still run: from the store, before that from node.yaml."""
    cluster = machine.cluster()
    if cluster is None:
        timing = config.seed_timing()
        return timing, timing.ttl
    timing = timing_of(cluster.spec)
    return timing, max(timing.ttl, seconds(cluster.status.ttl_max))
