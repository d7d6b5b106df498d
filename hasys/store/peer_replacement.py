"""Prepare the logs of a two-node cluster for a new machine that takes the place of a lost node.

The survivor has every committed entry, because a commit needs both nodes. Its store rewrites its log so that the state
names no data on the lost node. The new machine starts with an empty log that may vote. It can elect only the survivor,
and until it does, the survivor has no leader, exactly as before. See
docs/development/decisions/0050-replacing-a-lost-peer.md.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection, Iterator
from dataclasses import replace

from hasys.api.schema.kinds import Resource, unwrap, unwrap_resource
from hasys.api.schema.protobuf_time_conversion import now
from hasys.config import NodeConfig
from hasys.config.member_conversion import member_to_node_spec
from hasys.config.replacement_request import Replacement
from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.errors import Refused
from hasys.model.in_sync_set import CopySet
from hasys.model.placement_records import Assignment
from hasys.model.two_node_replica_record import OVERRIDE_TIMELINE_JUMP
from hasys.store.leader.decision_writer import cluster_event
from hasys.store.log.file_operations import LogDirectory, replace_atomically
from hasys.store.log.membership import Membership, StartupInfo, pack_snapshot
from hasys.store.raft.journal import JOURNAL_FILE, Journal
from hasys.store.record_conversion import group_record, write_record
from hasys.store.sites import generations
from hasys.store.state_machine import ClusterStateMachine
from hasys.util.files import sync_directory
from hasys.v1 import histories_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb

FIRST_VOTE_FILE = "first-vote"
"""The file in the new machine's member directory that lets its first, empty log vote."""


def peer_replacement_hint(config: NodeConfig, lost: str) -> str:
    """Return the text to append to the status of an unreachable node, or "" unless the cluster has two nodes."""
    peer = next((member for member in config.members if member.name == lost), None)
    if not config.policy or peer is None:
        return ""
    return "; " + msg(
        "peer_replacement.hint",
        "if it is lost for good, run 'hasys member replace {peer} {peer} --address {address}' on {node}",
        peer=lost,
        address=",".join(peer.addresses),
        node=config.name,
    )


def prepare_log(config: NodeConfig, directory: LogDirectory) -> StartupInfo:
    """Carry out every pending change to the log of a starting store. Raises ``Refused`` or ``OSError``."""
    startup = generations.run_pending_transition(directory)
    _create_voting_journal(config, directory)
    if (request := Replacement.read(config)) is not None:
        _rewrite_log(config, directory, request)
    return startup


def is_applied(machine: ClusterStateMachine, request: Replacement) -> bool:
    """Return whether the state already reflects the request."""
    cluster = machine.cluster()
    return cluster is not None and cluster.status.replaced_servers.get(request.peer.name, 0) >= request.generation


def _create_voting_journal(config: NodeConfig, directory: LogDirectory) -> None:
    """Give the new machine its first journal. A journal that is lost later must be admitted by a leader, as usual."""
    marker = config.path.parent / FIRST_VOTE_FILE
    if not marker.exists():
        return
    if directory.read(JOURNAL_FILE) is None:
        journal = Journal(directory, secrets.randbits(64), voting=True)
        journal.set_term_and_vote(1, "")  # Otherwise it would help a survivor without a log to found an empty cluster.
        job = journal.take_disk_job()
        assert job is not None
        job.run()
    marker.unlink()
    sync_directory(marker.parent)


def _rewrite_log(config: NodeConfig, directory: LogDirectory, request: Replacement) -> None:
    try:
        machine, journal, members = generations.replay_log(directory, config)
    except Refused:  # The log was lost after the request. The engine reports that.
        return
    if machine.cluster() is None or is_applied(machine, request):
        return
    index = journal.last_index + 1
    event = cluster_event("PeerReplaced", node=request.peer.name, address=",".join(request.peer.addresses))
    command = store_pb2.Command(id=secrets.token_hex(8), actor="controller", time=now())
    command.mutations.add(record=event)
    machine.apply(index, command.SerializeToString())
    state = build_state(machine, config, request)
    # The new ID keeps the logs apart even if each node was told that the other one is lost.
    membership = Membership(
        (config.me, request.peer), frozenset(), secrets.randbits(63) | 1, members.current.generation
    )
    data = pack_snapshot(membership, state.SerializeToString(deterministic=True))
    begin = histories_pb2.History(index=index, term=journal.term + 1, snapshot=data)
    transition = histories_pb2.Todo(name=f"before-replacement-{request.generation}", begin=begin)
    replace_atomically(directory, generations.PENDING_FILE, transition.SerializeToString())
    generations.run_pending_transition(directory)


def build_state(machine: ClusterStateMachine, config: NodeConfig, request: Replacement) -> store_pb2.Snapshot:
    """Return the state in which the peer has its new addresses, holds no group and has no replica.

    The epochs of the groups that the survivor holds do not change, so those groups keep running.
    """
    state, peer = store_pb2.Snapshot.FromString(machine.snapshot()), request.peer
    shared = {obj.group.metadata.name for obj in state.objects if _lists_node(obj.group, config.name)}
    for obj in state.objects:
        before = obj.SerializeToString(deterministic=True)
        if obj.HasField("cluster"):
            obj.cluster.status.replaced_servers[peer.name] = request.generation
        elif obj.HasField("node") and obj.node.metadata.name == peer.name:
            obj.node.spec.CopyFrom(member_to_node_spec(peer, drained=obj.node.spec.drained))
            obj.node.metadata.generation += 1
            for field in ("shutdown_boot_id", "cut", "networks", "certificate_ends", "reboot", "version"):
                obj.node.status.ClearField(field)
        elif obj.HasField("group") and obj.group.metadata.name in shared:
            _rewrite_group(obj, _resources_of(machine, obj.group), config.name, request)
        elif (resource := unwrap_resource(obj)) is not None:
            resource.status.copies.pop(peer.name, None)
            group = machine.group(resource.metadata.group)
            if group is not None and group.metadata.name in shared and _awaits_first_copy(resource, group, peer.name):
                resource.spec.first_copy = config.name  # type: ignore[attr-defined]
                resource.metadata.generation += 1
        if obj.SerializeToString(deterministic=True) != before:
            unwrap(obj).metadata.resource_version = state.index
    return state


def _rewrite_group(obj: pb.Object, resources: Collection[Resource], survivor: str, request: Replacement) -> None:
    """Remove the lost node from a group's records. Changes that the survivor has made alone still prevail later."""
    record, lost = group_record(obj.group.status), request.peer.name
    replicas = {name: _without_peer_replica(stored, survivor) for name, stored in record.copies.items()}
    # The lost node may have allocated timelines alone, and archived their WAL.
    jump = OVERRIDE_TIMELINE_JUMP if obj.group.metadata.name in request.groups_at_risk else 0
    for name in replicas.keys() & {r.metadata.name for r in resources if isinstance(r, pb.PostgreSQL)}:
        replicas[name] = replace(replicas[name], owner=survivor, requester="", number=replicas[name].number + jump)
    updated = replace(
        record,
        assignment=_without_holder(record.assignment, survivor, lost),
        copies=replicas,
        directories=_without_member(record.directories, survivor, lost),
        failures={node: failure for node, failure in record.failures.items() if node != lost},
    )
    write_record(updated, obj, now())


def _without_holder(assignment: Assignment, survivor: str, lost: str) -> Assignment:
    """Return an assignment that gives the survivor whatever the lost node held."""
    cause = msg("peer_replacement.cause", "{node} was replaced", node=lost)
    if assignment.node == lost and assignment.previous_node == survivor:  # The survivor may still run the group.
        assignment = assignment.revert_to_previous_holder(cause)
    elif assignment.node == lost:
        assignment = assignment.move_to(survivor, cause, revoke=True)
    last_node = survivor if assignment.last_node == lost else assignment.last_node
    return replace(assignment.without_released_holders({survivor}), last_node=last_node)


def _without_member(record: CopySet, survivor: str, lost: str) -> CopySet:
    """Return an in-sync set with only the survivor.

    The generation of a set that includes the survivor stays, so that the store still accepts the survivor's report of
    the changes that it has made alone.
    """
    if not record.members:
        return record
    if survivor not in record.members:
        return record.force_primary(survivor)
    return replace(
        record,
        members={survivor: record.members[survivor]},
        permitted="" if record.permitted == lost else record.permitted,
        kept=record.kept and record.writer == survivor,
    )


def _without_peer_replica(record: ReplicaRecord, survivor: str) -> ReplicaRecord:
    """Return a replica record in which only the survivor may serve."""
    if not record.system:
        return record
    if record.primary == survivor:
        updated = record
    else:
        updated = replace(record.force_primary(survivor), primary=survivor, line=0)
    return replace(updated.without_standbys(), generation=record.generation + 1)


def find_groups_at_risk(
    machine: ClusterStateMachine, survivor: str, lost: str, serving: Collection[str]
) -> Iterator[str]:
    """Yield the groups with replicated data of which the lost node may have had writes that the survivor lacks.

    ``serving`` names the groups that serve on the survivor. The records prove nothing about any other group unless it
    is stopped, because the lost node may have run it alone.
    """
    for group in (obj.group for obj in machine.list("Group")):
        name, resources = group.metadata.name, _resources_of(machine, group)
        if name in serving or not _lists_node(group, lost):
            continue
        record = group_record(group.status)
        members, has_run = record.directories.members, any(entry.system for entry in record.copies.values())
        is_current = not record.outdated_reason(survivor) and (not members or survivor in members)
        is_stopped = record.assignment.stopped and record.assignment.previous_node != lost
        if any(_awaits_first_copy(resource, group, lost) for resource in resources) or (
            (members or has_run) and not (is_current and is_stopped)
        ):
            yield name


def _awaits_first_copy(resource: Resource, group: pb.Group, node: str) -> bool:
    """Return whether a resource has never run and would take its initial data from ``node``."""
    if getattr(resource.spec, "first_copy", "") != node:
        return False
    if isinstance(resource, pb.ReplicatedDirectory):
        return not group.status.directories.members
    return not group.status.copies.get(resource.metadata.name, pb.Copies()).system


def _resources_of(machine: ClusterStateMachine, group: pb.Group) -> list[Resource]:
    members = map(unwrap_resource, machine.members_of(group.metadata.name).values())
    return [resource for resource in members if resource is not None]


def _lists_node(group: pb.Group, node: str) -> bool:
    return any(entry.name == node for entry in group.spec.nodes)
