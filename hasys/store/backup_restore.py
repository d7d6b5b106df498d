"""Read and write backup files, and restore a backup into a data directory as a new cluster generation.

The restored member is the only voter. The other members in the backup are learners, and vote again once they have
replicated the log into empty data directories. Data that they still hold belongs to another generation and is refused
(see ``Membership.generation_id``).

The term, log index and epochs jump far ahead of anything that was written after the backup. Guards, agents and clients
that saw the lost changes therefore never regard the restored state as older than what they know.
"""

import hashlib
import secrets
import socket
import struct
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from google.protobuf.message import DecodeError

from hasys.api.schema.kinds import Ref, Resource, ref_of, unwrap, unwrap_resource
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.conversion.placement_input import group_of
from hasys.conversion.records import write_record
from hasys.model.cluster_view import Group
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.placement.replicated_data import records_of
from hasys.placement.replicated_data.base import NewGeneration
from hasys.store.log.file_format import SnapshotFile
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.membership import Membership, pack_snapshot
from hasys.store.raft.journal import JOURNAL_FILE, MARKERS_FILE, SNAPSHOT_FILE, Journal
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from hasys.v1.api_pb2 import BackupHeader

MAGIC = b"hasysbk1"
_LENGTH = struct.Struct(">I")
DIGEST_BYTES = 32
MAX_COUNTER = 2**62
"""The highest term, log index or epoch that a backup may contain."""
CONNECT_TIMEOUT_SECONDS = 0.5
"""Time that another member's store has to accept a connection before it counts as stopped."""


@dataclass(frozen=True, slots=True)
class Backup:
    """The contents of a backup file."""

    header: BackupHeader
    data: bytes


def encode_backup(backup: Backup) -> bytes:
    """Return the bytes of a backup file: magic, header, data, and a checksum of all three."""
    header = backup.header.SerializeToString()
    body = MAGIC + _LENGTH.pack(len(header)) + header + backup.data
    return body + hashlib.sha256(body).digest()


def decode_backup(raw: bytes) -> Backup:
    """Parse a backup file. Raises ``Refused`` if the data is not a backup, or is truncated or damaged."""
    start = len(MAGIC) + _LENGTH.size
    if not raw.startswith(MAGIC) or len(raw) < start + DIGEST_BYTES:
        raise Refused(msg("backup_file.not_a_backup", "the file is not a hasys backup"))
    body = raw[:-DIGEST_BYTES]
    if hashlib.sha256(body).digest() != raw[-DIGEST_BYTES:]:
        raise Refused(msg("backup_file.checksum_mismatch", "the backup is damaged or truncated: checksum mismatch"))
    (length,) = _LENGTH.unpack_from(raw, len(MAGIC))
    try:
        header = BackupHeader.FromString(body[start : start + length])
    except DecodeError:
        raise Refused(msg("backup_file.header_unreadable", "cannot read the header of the backup")) from None
    return Backup(header, body[start + length :])


def restore(config: NodeConfig, backup: Backup) -> tuple[str, ...]:
    """Restore a backup into this stopped member's empty data directory, and return the other members' names.

    Raises ``Refused`` or ``OSError``.
    """
    state = prepare_restored_state(backup, config)
    check_all_stopped(store_members(state, config), config)
    directory = LogDirectory(config.data_dir)
    try:
        lock_data_directory(directory, config)
        for name in (JOURNAL_FILE, SNAPSHOT_FILE, MARKERS_FILE):
            if directory.read(name) is not None:
                raise Refused(
                    msg(
                        "backup_restore.data_dir_not_empty",
                        "{path} is not empty ({name}); a restore overwrites nothing, so move the directory away first",
                        path=config.data_dir,
                        name=name,
                    )
                )
        _write_journal(config, backup, state, directory)
        return tuple(m.name for m in store_members(state, config) if m.name != config.name)
    finally:
        directory.close()


def lock_data_directory(directory: LogDirectory, config: NodeConfig) -> None:
    """Lock a member's data directory. Raises ``Refused`` while its store is running."""
    if not directory.try_lock():
        raise Refused(
            msg(
                "backup_restore.data_dir_in_use",
                "{path} is in use; stop hasys on this node first",
                path=config.data_dir,
            )
        )


def parse_state(backup: Backup) -> store_pb2.Snapshot:
    """Return the cluster state in a backup. Raises ``Refused`` if it is unreadable."""
    try:
        return store_pb2.Snapshot.FromString(backup.data)
    except DecodeError as e:
        raise Refused(
            msg("backup_file.state_unreadable", "cannot read the state in the backup: {error}", error=e)
        ) from None


def check_same_cluster(backup: Backup, config: NodeConfig) -> None:
    """Raise ``Refused`` unless the backup was taken from this member's cluster."""
    if backup.header.cluster_id != config.cluster_id:
        raise Refused(
            msg(
                "backup_restore.other_cluster",
                t"the backup belongs to another cluster ({backup.header.cluster}, {backup.header.cluster_id})",
            )
        )


def prepare_restored_state(backup: Backup, config: NodeConfig, steps: int = 1) -> store_pb2.Snapshot:
    """Return the backup's state with its log index and epochs advanced beyond any value that was in use.

    ``steps`` is the number of cluster generations to advance by. Raises ``Refused`` if no store could start from the
    state.
    """
    if not config.me.is_voter:
        raise Refused(
            msg(
                "backup_restore.observer",
                "{node} is an observer and has no store; restore on a voter or the witness",
                node=config.name,
            )
        )
    check_same_cluster(backup, config)
    state = parse_state(backup)
    try:
        if not backup.header.held:  # nothing was written after a held state
            cause = msg("backup_restore.cause", "restored from a backup")
            advance_generation(state, cause, NewGeneration(is_restore=True, behind=steps), {})
        ClusterStateMachine().restore(state.index, state.SerializeToString())
        Membership(store_members(state, config)).encode()
    except (DecodeError, ValueError) as e:
        raise Refused(
            msg("backup_file.state_unreadable", "cannot read the state in the backup: {error}", error=e)
        ) from None
    if max(backup.header.term, state.index, state.epoch_floor) > MAX_COUNTER:
        raise Refused(
            msg("backup_file.counter_out_of_range", "cannot read the state in the backup: a counter is out of range")
        )
    return state


def list_web_managers(backup: Backup) -> tuple[str, ...]:
    """Return the web managers that were enrolled at the time of the backup.

    A restore removes all of them, because one may have been revoked since.
    """
    state = store_pb2.Snapshot.FromString(backup.data)
    return tuple(obj.manager.metadata.name for obj in state.objects if obj.HasField("manager"))


def advance_generation(
    state: store_pb2.Snapshot, cause: str, generation: NewGeneration, sources: Mapping[str, str]
) -> None:
    """Advance the log index, epochs and other counters beyond any value in use before, and unassign every group.

    ``sources`` names, by group, the node whose replicas become authoritative.
    """
    jump = generation.steps * RECOVERY_JUMP
    state.index += jump
    state.epoch_floor += jump
    # A manager may have been revoked since a backup.
    retained = [obj for obj in state.objects if not (generation.is_restore and obj.HasField("manager"))]
    del state.objects[:]
    state.objects.extend(retained)
    _advance_replica_records(state, generation, sources)
    for obj in state.objects:
        if not obj.HasField("event") and not obj.HasField("operation"):  # or watchers would assume no change
            unwrap(obj).metadata.resource_version = state.index
        if obj.HasField("group"):  # reassigned later, at an epoch above all that were in use
            assignment = obj.group.status.assignment
            epoch, stopped = assignment.epoch + jump, assignment.stopped
            previous_cause = get_prose(assignment, "cause")
            assignment.Clear()
            assignment.epoch, assignment.stopped = epoch, stopped
            set_prose(assignment, cause=previous_cause if stopped else cause)
        elif obj.HasField("cluster"):
            obj.cluster.status.history += generation.steps
            obj.cluster.status.ClearField("heir")
            if generation.is_restore:  # Their remedies could discard the data that was written since the backup.
                obj.cluster.status.ClearField("unfinished_commands")
        elif obj.HasField("node"):
            obj.node.status.fence_confirmed = False
            obj.node.status.ClearField("fence_boot_id")


def _advance_replica_records(state: store_pb2.Snapshot, generation: NewGeneration, sources: Mapping[str, str]) -> None:
    for obj, group, resources in list_groups(state):
        record, source = group.record, sources.get(group.name, "")
        for data in records_of(group):
            record = data.in_new_generation(record, generation, source)
            for name in () if generation.keeps_records else resources.keys() & data.resources:
                data.reset_status(resources[name].status, source)
        for resource in resources.values() if generation.is_restore else ():
            resource.status.copies.clear()
        if record != group.record:
            write_record(record, obj, obj.group.status.phase_since)


def list_groups(state: store_pb2.Snapshot) -> Iterator[tuple[pb.Object, Group, dict[str, Resource]]]:
    """Yield each group's object, its view for placement, and its resources by name. The messages are not copies."""
    members: dict[str, dict[Ref, pb.Object]] = {}
    for obj in filter(unwrap_resource, state.objects):
        members.setdefault(ref_of(obj).group, {})[ref_of(obj)] = obj
    for obj in state.objects:
        if obj.HasField("group"):
            own = members.get(obj.group.metadata.name, {})
            resources = filter(None, map(unwrap_resource, own.values()))
            yield obj, group_of(obj.group, own), {resource.metadata.name: resource for resource in resources}


def check_all_stopped(members: Iterable[Member], config: NodeConfig) -> None:
    """Raise ``Refused`` while the store of another member is running."""
    running = find_running_member(members, config.name)
    if running:
        raise Refused(
            msg(
                "backup_restore.member_running",
                "{names} is still running; stop hasys on every member first, because a restore starts a new "
                "cluster generation",
                names=running,
            )
            + msg(
                "backup_restore.stop_command",
                " (on {node}: systemctl stop hasys-{cluster}-{node})",
                node=running,
                cluster=config.cluster,
            )
        )


def find_running_member(members: Iterable[Member], local: str) -> str:
    """Return the name of another member whose store accepts connections, or "" if there is none."""
    for member in members:
        for address in member.addresses if member.name != local else ():
            try:
                socket.create_connection((address, member.raft_port), timeout=CONNECT_TIMEOUT_SECONDS).close()
            except OSError:
                continue
            return member.name
    return ""


def store_members(state: store_pb2.Snapshot, config: NodeConfig | None = None) -> tuple[Member, ...]:
    """Return the members in the backup that run a store, plus the member of ``config`` if it is given.

    The members in the backup may be newer than those in node.yaml.
    """
    nodes = (member_from_proto(obj.node.metadata.name, obj.node.spec) for obj in state.objects if obj.HasField("node"))
    stores = tuple(m for m in nodes if m.has_store and (config is None or m.name != config.name))
    return stores if config is None else (config.me, *stores)


def build_first_snapshot(config: NodeConfig, backup: Backup, state: store_pb2.Snapshot, steps: int = 1) -> SnapshotFile:
    """Return the snapshot with which the restored log begins. This member is its only voter."""
    members = store_members(state, config)
    learners = frozenset(m.name for m in members if m.is_voter and m.name != config.name)
    membership = Membership(members, learners, secrets.randbits(63) | 1, backup.header.number + steps)
    data = pack_snapshot(membership, state.SerializeToString(deterministic=True))
    return SnapshotFile(state.index, backup.header.term + steps * RECOVERY_JUMP, data)


def _write_journal(config: NodeConfig, backup: Backup, state: store_pb2.Snapshot, directory: LogDirectory) -> None:
    snapshot = build_first_snapshot(config, backup, state)
    journal = Journal(directory, secrets.randbits(64), voting=True)
    journal.set_term_and_vote(snapshot.term, "")
    journal.install_snapshot(snapshot)
    job = journal.take_disk_job()
    assert job is not None
    job.run()
