"""Prepare the logs of a two-node cluster for a new machine that takes the place of a lost node.

The survivor has every committed entry, because a commit needs both nodes. Its store rewrites its log so that the state
names no data on the lost node. The new machine starts with an empty log that may vote. It can elect only the survivor,
and until it does, the survivor has no leader, unless it was the only voter. See
docs/development/architecture/recovery.md.
"""

import secrets
import socket
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from hasys.api.schema.kinds import Resource, resource_kind, unwrap, unwrap_resource
from hasys.api.schema.proofs import forget_node
from hasys.api.schema.protobuf_time_conversion import now
from hasys.api.schema.unfinished_commands import NAME_PREFIX, replacement_remedy, replacement_subject
from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_to_node_spec
from hasys.config.replacement_request import Replacement
from hasys.conversion.records import write_record
from hasys.model.cluster_view import Group
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.placement_records import Assignment
from hasys.model.previous_release import REPLACEMENT_RECORD
from hasys.placement.replicated_data import data_of, records_of
from hasys.store.backup_restore import list_groups
from hasys.store.leader.decision_writer import cluster_event
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.membership import Membership, StartupInfo, pack_snapshot
from hasys.store.raft.journal import JOURNAL_FILE, Journal
from hasys.store.sites import generations
from hasys.store.state_machine import ClusterStateMachine
from hasys.util.files import path_exists, sync_directory
from hasys.v1 import histories_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb

FIRST_VOTE_FILE = "first-vote"
"""The file in the new machine's member directory that lets its first, empty log vote."""


def peer_replacement_hint(config: NodeConfig, lost: str) -> str:
    """Return the text to append to the status of an unreachable node, or "" unless the cluster has two nodes."""
    peer = next((member for member in config.members if member.name == lost), None)
    if not config.policy or config.absent_voter or peer is None:
        return ""
    return "; " + msg(
        "peer_replacement.hint",
        "if it is lost for good, run 'hasys node replace {peer} {peer} --address {address}' on {node}",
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
    if not path_exists(marker):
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
    if request.peer.name in members.current.left_behind:  # The survivor keeps its quorum while it waits.
        absent, term = frozenset({request.peer.name}), members.current.survivor_term
        membership = replace(membership, learners=absent, left_behind=absent, survivor_term=term)
    data = pack_snapshot(membership, state.SerializeToString(deterministic=True))
    begin = histories_pb2.History(index=index, term=journal.term + 1, snapshot=data)
    transition = histories_pb2.Todo(name=f"before-replacement-{request.generation}", begin=begin)
    generations.write_transition(directory, transition)
    generations.run_pending_transition(directory)


def build_state(machine: ClusterStateMachine, config: NodeConfig, request: Replacement) -> store_pb2.Snapshot:
    """Return the state in which the peer has its new addresses, holds no group and has no replica.

    The epochs of the groups that the survivor holds do not change, so those groups keep running.
    """
    state, peer = store_pb2.Snapshot.FromString(machine.snapshot()), request.peer
    originals = [obj.SerializeToString(deterministic=True) for obj in state.objects]
    for obj, group, resources in list_groups(state):
        if group.find_candidate(config.name):
            _rewrite_group(obj, group, resources, config.name, request)
    if machine.cluster() is not None:
        _drain_until_prepared(state, peer)
    for obj, before in zip(state.objects, originals, strict=True):
        if obj.HasField("cluster"):
            obj.cluster.status.replaced_servers[peer.name] = request.generation
        elif obj.HasField("node") and obj.node.metadata.name == peer.name:
            obj.node.spec.CopyFrom(member_to_node_spec(peer, drained=obj.node.spec.drained))
            obj.node.metadata.generation += 1
            for field in ("shutdown_boot_id", "cut", "networks", "certificate_ends", "reboot", "version"):
                obj.node.status.ClearField(field)
        elif obj.monitor.status.HasField("proof"):
            forget_node(obj.monitor.status.proof, peer.name)
        elif (resource := unwrap_resource(obj)) is not None:
            resource.status.copies.pop(peer.name, None)
        if obj.SerializeToString(deterministic=True) != before:
            unwrap(obj).metadata.resource_version = state.index
    return state


def _drain_until_prepared(state: store_pb2.Snapshot, peer: Member) -> None:
    """Begin the drain of :mod:`hasys.workflows.membership.temporary_drain`, for which the command has no leader."""
    name, remedy = NAME_PREFIX + replacement_subject(peer.name), replacement_remedy(peer.name, peer.addresses)
    records = next(obj.cluster.status.unfinished_commands for obj in state.objects if obj.HasField("cluster"))
    node = next((obj.node for obj in state.objects if obj.node.metadata.name == peer.name), None)
    record = next((record for record in records if record.name == name), None)
    needs_software = any(
        group.find_candidate(peer.name) and resource_kind(resource).needs_software
        for _, group, resources in list_groups(state)
        for resource in resources.values()
    )
    if node is not None and (record is not None or (needs_software and not node.spec.drained)):
        node.spec.drained = True
        (record or records.add()).CopyFrom(
            pb.UnfinishedCommand(
                name=name, command=REPLACEMENT_RECORD, remedy=remedy, host=socket.gethostname(), since=now()
            )
        )


def _rewrite_group(
    obj: pb.Object, group: Group, resources: Mapping[str, Resource], survivor: str, request: Replacement
) -> None:
    """Remove the lost node from a group's records. Changes that the survivor has made alone still prevail later."""
    record, lost = group.record, request.peer.name
    for data in records_of(group):
        record = data.without_peer(record, survivor, is_at_risk=group.name in request.groups_at_risk)
        for name in resources.keys() & data.resources:
            data.reset_status(resources[name].status, survivor)
    for resource in _awaiting_first_copy(group, resources, lost):
        resource.spec.first_copy = survivor  # type: ignore[attr-defined]
        resource.metadata.generation += 1
    updated = replace(
        record,
        assignment=_without_holder(record.assignment, survivor, lost),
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


def find_groups_at_risk(
    machine: ClusterStateMachine, survivor: str, lost: str, serving: Collection[str]
) -> Iterator[str]:
    """Yield the groups with replicated data of which the lost node may have had writes that the survivor lacks.

    ``serving`` names the groups that serve on the survivor. The records prove nothing about any other group unless it
    is stopped, because the lost node may have run it alone.
    """
    for _, group, resources in list_groups(store_pb2.Snapshot.FromString(machine.snapshot())):
        if group.name in serving or not group.find_candidate(lost):
            continue
        has_run = any(data.is_recorded or data.is_undecided for data in data_of(group))
        is_stopped = group.assignment.stopped and group.assignment.previous_node != lost
        is_current = all(data.is_in_sync(survivor) and not data.is_undecided for data in data_of(group))
        if _awaiting_first_copy(group, resources, lost) or (has_run and not (is_stopped and is_current)):
            yield group.name


def _awaiting_first_copy(group: Group, resources: Mapping[str, Resource], node: str) -> list[Resource]:
    """Return the resources that have never run and would take their initial data from ``node``."""
    new = (resources[name] for data in data_of(group) if not data.is_recorded for name in data.resources)
    return [resource for resource in new if getattr(resource.spec, "first_copy", "") == node]
