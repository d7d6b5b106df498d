"""Decide whether the cluster may be in the last-node mode (:mod:`hasys.lease.last_node`), and describe that mode."""

from collections.abc import Collection, Iterable, Iterator, Sequence

from hasys.api.schema.errors import Fault
from hasys.api.schema.kinds import RESOURCES, ref_of
from hasys.api.schema.quorum_mode_restrictions import check_replica_commands, check_two_node_replication
from hasys.config import SAFE, Member
from hasys.lease.policy_change import MAJORITY_MODE, TOKENS_MODE, PolicyRecord
from hasys.model.coded_messages import join_texts, msg
from hasys.store import cluster_policy
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb


def keep_stored_setting(cluster: pb.Cluster, stored: pb.Cluster | None) -> None:
    """Complete an applied Cluster, so that a manifest or a client that predates the setting does not change it."""
    if stored is not None and stored.spec.HasField("last_node") and not cluster.spec.HasField("last_node"):
        cluster.spec.last_node = stored.spec.last_node


def find_obstacle(machine: ClusterStateMachine, members: Sequence[Member], learners: Collection[str]) -> str:
    """Return why the members, the setting or the objects rule the mode out, or "".

    A voter that is still joining does not count, so that the mode lasts while the absent one is being replaced.
    The survivor of three voters may be the only one that votes, or may have gained a witness.
    """
    has_other_members = len({member.site for member in members}) > 1 or not all(member.is_voter for member in members)
    voters = sum(member.name not in learners for member in members)
    is_survivor = voters == 1 or bool(cluster_policy.find_left_behind(machine, learners))
    if has_other_members or not (voters == 3 or (len(members) == 3 and is_survivor)):
        return msg("last_node.needs_three_voters", "it needs three voters at one site, and no other members")
    cluster = machine.cluster()
    if cluster is None or cluster.spec.last_node != pb.ClusterSpec.Serve:
        return msg("last_node.disabled", "the cluster's spec.lastNode is not Serve; see 'hasys help service-down'")
    objects = [obj for kind in RESOURCES for obj in machine.list(kind)]
    for fault in _find_unsuitable(objects, machine):
        return msg(
            "last_node.unsuitable_object",
            "{name} in group {group} needs a majority; see 'hasys help service-down'",
            name=fault.ref,
            group=fault.ref.group,
        )
    return ""


def find_group_on(node: str, machine: ClusterStateMachine) -> str:
    """Return an obstacle if the node runs a group or is stopping one, or ""."""
    for obj in machine.list("Group"):
        if node in (obj.group.status.assignment.node, obj.group.status.assignment.previous_node):
            return msg(
                "last_node.absent_runs_group", "{node} still runs {group}", node=node, group=obj.group.metadata.name
            )
    return ""


def check_objects(objects: Iterable[pb.Object], machine: ClusterStateMachine, record: PolicyRecord) -> Iterator[Fault]:
    """Yield a fault for each object that cannot be applied because the cluster is in the mode."""
    for fault in _find_unsuitable(list(objects), machine) if record.absent and record.mode.may_have_tokens else ():
        message = msg(
            "validation.needs_majority_mode",
            "this needs a majority, but the cluster is in the last-node mode because of {node}: bring every member "
            "back, or run 'hasys config set cluster lastNode=Stop'",
            node=record.absent,
        )
        yield Fault(fault.ref, fault.field, message)


def _find_unsuitable(objects: Sequence[pb.Object], machine: ClusterStateMachine) -> Iterator[Fault]:
    # If a node boots in isolation after it has been replaced, it would change storage that has no quarantine.
    kinds = ("SharedDisk", "OcfResource", *(name for name, kind in RESOURCES.items() if kind.handover_needs_leader))
    shared = (Fault(ref, "kind", "") for ref in map(ref_of, objects) if ref.kind in kinds)
    faults = (*shared, *check_two_node_replication(objects, machine, SAFE), *check_replica_commands(objects))
    yield from {fault.ref: fault for fault in faults}.values()


def describe(record: PolicyRecord, connected: Collection[str]) -> str:
    """Return what the mode means now and what it waits for, or "" outside it. ``connected`` names live members."""
    if not record.absent or record.mode == MAJORITY_MODE:
        return ""
    lost = sorted(record.pair.difference(connected))
    if record.absent in connected and lost:
        return msg(
            "last_node.awaits_node",
            "last-node mode: no group fails over until {node} is back, or is powered off and you run 'hasys "
            "fence-confirm {node}'",
            node=lost[0],
        )
    if record.target is None:
        return msg(
            "last_node.active",
            "last-node mode, because {node} is absent: nodes keep their groups without a majority, and no group "
            "fails over",
            node=record.absent,
        )
    goal = (
        msg("last_node.entering", "entering the last-node mode, because {node} is absent", node=record.absent)
        if record.target == TOKENS_MODE and record.absent not in connected
        else msg("last_node.leaving", "leaving the last-node mode")
    )
    return join_texts("; ", (goal, *cluster_policy.describe_awaited_nodes(record, record.pair)))
