"""Read and write backup files, and restore a backup into a data directory as a new cluster generation.

The restored member is the only voter. The other members in the backup are learners, and vote again once they have
replicated the log into empty data directories. Data that they still hold belongs to another generation and is refused
(see ``Membership.generation_id``).

The term, log index and epochs jump far ahead of anything that was written after the backup. Guards, agents and clients
that saw the lost changes therefore never regard the restored state as older than what they know.
"""

from __future__ import annotations

import hashlib
import secrets
import socket
import struct
from collections.abc import Iterable
from dataclasses import dataclass

from google.protobuf.message import DecodeError

from hasys.api.schema.kinds import ref_of, unwrap
from hasys.api.schema.promotion import forget_primary
from hasys.api.schema.prose_fields import get_prose, set_prose
from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.model import cluster_level
from hasys.model.coded_messages import msg
from hasys.model.database_replica_record import UNKNOWN_SYSTEM
from hasys.model.errors import Refused
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.store.log.file_format import SnapshotFile
from hasys.store.log.file_operations import LogDirectory
from hasys.store.log.membership import Membership, pack_snapshot
from hasys.store.raft.journal import JOURNAL_FILE, MARKERS_FILE, SNAPSHOT_FILE, Journal
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import store_pb2
from hasys.v1.api_pb2 import BackupHeader

MAGIC = b"hasysbk1"
_LENGTH = struct.Struct(">I")
DIGEST_BYTES = 32
TIMELINE_JUMP = 100
"""How far a database's timeline number jumps ahead.

It is small, because each timeline is a small file next to the WAL.
"""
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
                "the backup belongs to another cluster ({cluster}, {cluster_id})",
                cluster=backup.header.cluster,
                cluster_id=backup.header.cluster_id,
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
        for _ in range(0 if backup.header.held else steps):  # nothing was written after a held state
            advance_generation(state, msg("backup_restore.cause", "restored from a backup"), outdated=True)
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


def advance_generation(state: store_pb2.Snapshot, cause: str, *, outdated: bool, keep_replicas: bool = False) -> None:
    """Advance the log index, epochs and other counters beyond any value in use before, and unassign every group.

    ``outdated`` means that the state may have been superseded: managers may have been revoked since, and a directory
    replica may know a newer in-sync set. With ``keep_replicas``, the database replicas that were recorded as current
    remain so.
    """
    state.index += RECOVERY_JUMP
    state.epoch_floor += RECOVERY_JUMP
    retained = [obj for obj in state.objects if not outdated or not obj.HasField("manager")]
    del state.objects[:]
    state.objects.extend(retained)
    if outdated:
        _forget_database_replicas(state)
    volumes = {ref_of(obj)[1:] for obj in state.objects if obj.HasField("replicated_volume")}
    for obj in state.objects:
        if not obj.HasField("event") and not obj.HasField("operation"):  # or watchers would assume no change
            unwrap(obj).metadata.resource_version = state.index
        if obj.HasField("group"):  # reassigned later, at an epoch above all that were in use
            assignment = obj.group.status.assignment
            epoch, stopped = assignment.epoch + RECOVERY_JUMP, assignment.stopped
            previous_cause = get_prose(assignment, "cause")
            assignment.Clear()
            assignment.epoch, assignment.stopped = epoch, stopped
            set_prose(assignment, cause=previous_cause if stopped else cause)
            for name, replicas in obj.group.status.copies.items():  # another replica may have taken over since
                if not keep_replicas:
                    if (obj.group.metadata.name, name) in volumes:
                        replicas.ClearField("system")  # DRBD decides once both sides are connected
                    for field in ("primary", "partner", "standbys", "acknowledgements", "sealed"):
                        replicas.ClearField(field)
                replicas.number += TIMELINE_JUMP
                replicas.generation += RECOVERY_JUMP
            if outdated:
                obj.group.status.ClearField("directories")  # the replicas have newer information
        elif obj.HasField("cluster"):
            obj.cluster.status.history += 1
            obj.cluster.status.ClearField("heir")
        elif obj.HasField("replicated_directory") and outdated:
            obj.replicated_directory.status.ClearField("copies")
        elif obj.ocf_resource.spec.promotable and not keep_replicas:
            forget_primary(obj.ocf_resource.status)
        elif obj.HasField("node"):
            obj.node.status.fence_confirmed = False
            obj.node.status.ClearField("fence_boot_id")


def _forget_database_replicas(state: store_pb2.Snapshot) -> None:
    """Drop the outdated reports of PostgreSQL replicas, and keep any node from starting a database that had no record.

    Such a database may have run since the backup, so its first start must not go to an arbitrary replica.
    """
    level = max((obj.cluster.status.level for obj in state.objects if obj.HasField("cluster")), default=0)
    groups = {obj.group.metadata.name: obj.group for obj in state.objects if obj.HasField("group")}
    for database in (obj.postgresql for obj in state.objects if obj.HasField("postgresql")):
        database.status.ClearField("copies")
        if level >= cluster_level.ROUTINE_OPERATIONS and database.metadata.group in groups:
            record = groups[database.metadata.group].status.copies[database.metadata.name]
            record.system = record.system or UNKNOWN_SYSTEM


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
