"""Read and write the record of the cluster's policy in the replicated state (:mod:`hasys.lease.policy_change`)."""

from collections.abc import Collection, Iterable
from dataclasses import replace

from hasys.api.schema.kinds import RESOURCES, copy_object, ref_of, wrap
from hasys.config import ARBITER, Member, NodeConfig
from hasys.config.arbiter import parse_location
from hasys.config.policy_mode import Mode, StepNumber
from hasys.conversion.records import replica_record_message, replica_record_of
from hasys.lease.policy_change import LEASES_MODE, MAJORITY_MODE, PolicyRecord
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.two_node_replica_record import take_from_lost_owner
from hasys.store.policy_record_conversion import policy_record_message, policy_record_of
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2

OWNED_KINDS = tuple(name for name, kind in RESOURCES.items() if kind.has_owned_record)
"""The kinds of resources whose replica record a node of a pair can own."""


def current_record(machine: ClusterStateMachine, config: NodeConfig) -> PolicyRecord:
    """Return the stored record, or one with the policy of node.yaml if the policy has never been changed.

    A store that has had no leader since it started may lack a step that its node has already saved.
    """
    cluster = machine.cluster()
    record = policy_record_of(cluster) or PolicyRecord(Mode(config.initial_policy))
    is_behind = StepNumber(cluster.status.history if cluster is not None else 0, record.step) < config.policy_step
    return PolicyRecord(config.mode, config.policy_step.step, absent=config.absent_voter) if is_behind else record


def arbiter_kind(mode: Mode, config: NodeConfig) -> str:
    """Return the kind of storage that the mode uses as its arbiter, or ""."""
    location = parse_location(mode.settings["arbiter"]) if "arbiter" in mode.settings else config.arbiter
    return location.kind if location and mode.policy == ARBITER else ""


def pair_of(record: PolicyRecord, members: Iterable[Member]) -> frozenset[str]:
    """Return the two nodes of a cluster that has a two-node policy or is changing to or from one."""
    if record.absent:
        return record.pair
    return frozenset(member.name for member in members if member.runs_groups and member.name != record.member)


def find_left_behind(machine: ClusterStateMachine, learners: Iterable[str]) -> frozenset[str]:
    """Return the nodes that neither vote nor run, by an operator's confirmation. No step waits for them."""
    return frozenset(name for name in learners if (node := machine.node(name)) and node.status.fence_confirmed)


def write_record(machine: ClusterStateMachine, record: PolicyRecord) -> store_pb2.Mutation:
    """Return the mutation that stores the record, provided that the Cluster object has not changed."""
    cluster = machine.cluster()
    assert cluster is not None
    desired = wrap(cluster)
    desired.cluster.status.policy.CopyFrom(policy_record_message(record))
    return store_pb2.Mutation(put_status=desired, expect_version=cluster.metadata.resource_version)


def may_transfer_replica_records(record: PolicyRecord) -> bool:
    """Return whether no node changes a replica record without the store, and none has an unreported change."""
    return all(mode in (LEASES_MODE, MAJORITY_MODE) for mode in record.modes)


def transfer_replica_records(machine: ClusterStateMachine, record: PolicyRecord) -> list[store_pb2.Mutation]:
    """Return the mutations that move the ownership of the replica records between the store and the primaries."""
    may_transfer = may_transfer_replica_records(record)
    if not may_transfer and not record.absent:
        return []
    mutations = []
    for stored in machine.list("Group"):
        desired = copy_object(stored)
        if not may_transfer:
            volumes = machine.list("ReplicatedVolume", stored.group.metadata.name)
            _distrust_standbys(desired.group.status, {obj.replicated_volume.metadata.name for obj in volumes}, record)
        elif record.mode == MAJORITY_MODE:
            _take_from_primary(desired.group.status, record)
        elif not record.excludes(stored.group.status.assignment.node):
            group = stored.group.metadata.name
            names = {ref_of(obj).name for kind in OWNED_KINDS for obj in machine.list(kind, group)}
            _give_to_primary(desired.group.status, names)
        if desired != stored:
            mutations.append(
                store_pb2.Mutation(put_status=desired, expect_version=stored.group.metadata.resource_version)
            )
    return mutations


def _distrust_standbys(status: pb.GroupStatus, volumes: Collection[str], record: PolicyRecord) -> None:
    """Record that only its own replicas are in sync, for each node that was excluded while it could act alone."""
    directories = status.directories
    if directories.kept and record.excludes(directories.writer) and set(directories.members) - {directories.writer}:
        for node in set(directories.members) - {directories.writer}:
            del directories.members[node]
        directories.generation += 1
    for name, message in status.copies.items():
        replicas = replica_record_of(message)
        if replicas.owner and record.excludes(replicas.owner):
            message.CopyFrom(replica_record_message(take_from_lost_owner(replicas)))
        elif name in volumes and replicas.partner and replicas.primary not in (record.absent, *record.pair):
            message.partner = ""
            message.generation += 1


def _take_from_primary(status: pb.GroupStatus, record: PolicyRecord) -> None:
    # An excluded primary may have unreported changes, so it keeps the set until it returns or a user overrules it.
    if status.directories.kept and not record.excludes(status.directories.writer):
        status.directories.kept = False
        status.directories.generation += 1
    for replicas in status.copies.values():
        if replicas.owner or replicas.requester:
            replicas.owner = replicas.requester = ""
            replicas.generation += 1


def _give_to_primary(status: pb.GroupStatus, names: Iterable[str]) -> None:
    """Make the assigned node the owner of each record that names it as the primary. Any other acquires it later."""
    node, directories = status.assignment.node, status.directories
    if node and directories.writer == node and not directories.kept and not directories.permitted:
        directories.kept = True
        directories.generation += 1
    for name in status.copies.keys() & names:
        replicas = status.copies[name]
        if node and replicas.primary == node != replicas.owner:
            replicas.owner = node
            replicas.generation += 1


def describe_change(record: PolicyRecord, members: Iterable[Member], voters: Collection[str]) -> str:
    """Return what the change in progress does, what it waits for and how to undo it, or "" if there is none."""
    target, third, members = record.target, record.member, tuple(members)
    if target is None or record.absent:
        return ""
    is_member, is_growing = any(member.name == third for member in members), target == MAJORITY_MODE
    if is_growing and third:
        goal = msg("policy_change.adding", "adding {node} as the third voter", node=third)
    elif is_member:
        goal = msg("policy_change.removing", "removing {node}, then policy {policy}", node=third, policy=str(target))
    elif record.origin is not None and record.origin != target == replace(record.origin, ttl=target.ttl):
        goal = msg("policy_change.changing_detection", "changing the detection time")
    else:
        goal = msg("policy_change.changing", "changing to policy {policy}", policy=str(target))
    waits = describe_awaited_nodes(record, pair_of(record, members).intersection(voters))
    if not waits and is_growing and third and third not in voters:
        waits.append(
            msg("policy_change.waiting_for_join", "waiting for 'hasys join' on {node}", node=third)
            if is_member
            else msg("policy_change.add_again", "run 'hasys node add {node} --address ADDR' again", node=third)
        )
    if can_undo(record, members):
        waits.append(msg("policy_change.undo_advice", "to undo, run 'hasys cluster policy undo'"))
    return concat(goal, ": ", join_texts("; ", waits)) if waits else goal


def describe_awaited_nodes(record: PolicyRecord, pair: frozenset[str]) -> list[str]:
    """Return a text for each node that has not confirmed the present step."""
    return [
        msg("policy_change.waiting_for_node_because", t"waiting for {node} ({reason})")
        if (reason := record.obstacles.get(node))
        else msg("policy_change.waiting_for_node", t"waiting for hasys on {node}")
        for node in sorted(pair - record.confirmed if record.previous else ())
    ]


def can_undo(record: PolicyRecord, members: Iterable[Member]) -> bool:
    """Return whether a change is in progress, is not being undone already, and has not removed its member yet."""
    has_left = bool(record.member) and all(member.name != record.member for member in members)
    return record.target not in (None, record.origin) and not (record.origin == MAJORITY_MODE and has_left)


def applicable_policies(record: PolicyRecord) -> tuple[str, ...]:
    """Return the two-node policies that the objects must suit: the present one, and the target of a change."""
    modes = (record.mode, record.target or record.mode)
    return tuple(dict.fromkeys(mode.policy for mode in modes if mode.policy)) or ("",)
