"""The store from a backup: the file, and a data folder in which a new history begins.

The restored member is the only voter; the other members of the backup are learners, and vote again once they have
copied the log with empty data folders. What they hold from before belongs to another history and is refused (see
``Membership.generation_id``).

Term, log index and epochs jump far ahead of anything that was written after the backup: guards, agents and clients that
saw the lost future then take nothing of the restored past for older than what they know.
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
from hasys.config import Member, NodeConfig
from hasys.config.members import member_from
from hasys.model.errors import Refused
from hasys.model.records import RECOVERY_JUMP
from hasys.store.machine import ClusterStateMachine
from hasys.store.raft.disk import LogDirectory
from hasys.store.raft.frames import SnapshotFile
from hasys.store.raft.journal import JOURNAL_FILE, MARKERS_FILE, SNAPSHOT_FILE, Journal
from hasys.store.raft.membership import Membership, pack_snapshot
from hasys.v1 import store_pb2
from hasys.v1.api_pb2 import BackupHeader

MAGIC = b"hasysbk1"
_LENGTH = struct.Struct(">I")
DIGEST_BYTES = 32
TIMELINE_JUMP = 100
"""The same for lines of a database; each is a small file beside its log."""
MAX_COUNTER = 2**62
"""Term, log entry or epoch."""
CONNECT_TIMEOUT_SECONDS = 0.5
"""Seconds that another member gets to answer before it counts as stopped."""


@dataclass(frozen=True, slots=True)
class Backup:
    """The content of a backup file."""

    header: BackupHeader
    data: bytes


def encode_backup(backup: Backup) -> bytes:
    """The bytes of the file: magic, header, data, and the checksum of all of them."""
    header = backup.header.SerializeToString()
    body = MAGIC + _LENGTH.pack(len(header)) + header + backup.data
    return body + hashlib.sha256(body).digest()


def decode_backup(raw: bytes) -> Backup:
    """The reverse. Raises ``Refused`` for what is no backup, cut or damaged."""
    start = len(MAGIC) + _LENGTH.size
    if not raw.startswith(MAGIC) or len(raw) < start + DIGEST_BYTES:
        raise Refused("this is no backup of hasys")
    body = raw[:-DIGEST_BYTES]
    if hashlib.sha256(body).digest() != raw[-DIGEST_BYTES:]:
        raise Refused("the backup is damaged or cut: its checksum does not fit")
    (length,) = _LENGTH.unpack_from(raw, len(MAGIC))
    try:
        header = BackupHeader.FromString(body[start : start + length])
    except DecodeError:
        raise Refused("the backup's header cannot be read") from None
    return Backup(header, body[start + length :])


def restore(config: NodeConfig, backup: Backup) -> tuple[str, ...]:
    """Fill this stopped member's empty data folder; returns the others' names. Raises ``Refused``, OSError."""
    state = prepare_state(backup, config)
    check_all_stopped(store_members(state, config), config.name)
    directory = LogDirectory(config.data_dir)
    try:
        if not directory.try_lock():
            raise Refused(f"{config.data_dir} is in use: stop hasys here first")
        for name in (JOURNAL_FILE, SNAPSHOT_FILE, MARKERS_FILE):
            if directory.read(name) is not None:
                raise Refused(f"{config.data_dir} is not empty ({name}): move it away first, nothing is overwritten")
        _write_journal(config, backup, state, directory)
        return tuple(m.name for m in store_members(state, config) if m.name != config.name)
    finally:
        directory.close()


def prepare_state(backup: Backup, config: NodeConfig) -> store_pb2.Snapshot:
    """The backup's state, above all that anybody has seen. Raises ``Refused`` when no store could start with it."""
    if not config.me.is_voter:
        raise Refused(f"{config.name} is an observer and has no store: restore on a voter or the witness")
    if backup.header.cluster_id != config.cluster_id:
        raise Refused(f"the backup is of another cluster ({backup.header.cluster}, {backup.header.cluster_id})")
    try:
        state = store_pb2.Snapshot.FromString(backup.data)
        if not backup.header.held:  # else nothing came after it
            advance_generation(state, "restored from a backup", outdated=True)
        ClusterStateMachine().restore(state.index, state.SerializeToString())
        Membership(store_members(state, config)).encode()
    except (DecodeError, ValueError) as e:
        raise Refused(f"the backup's state cannot be read: {e}") from None
    if max(backup.header.term, state.index, state.epoch_floor) > MAX_COUNTER:
        raise Refused("the backup's state cannot be read: it counts further than any cluster can have come")
    return state


def list_managers(backup: Backup) -> tuple[str, ...]:
    """Web managers that were let in when it was made. None is any more: one of them may have been shut out since."""
    state = store_pb2.Snapshot.FromString(backup.data)
    return tuple(obj.manager.metadata.name for obj in state.objects if obj.HasField("manager"))


def advance_generation(state: store_pb2.Snapshot, cause: str, *, outdated: bool, keep_replicas: bool = False) -> None:
    """Above all that anybody has seen; nobody has a group. ``outdated``: managers may have been shut out since, and a copy
    of directories may know a newer set. ``keep_replicas``: the copies of databases that counted still do."""
    state.index += RECOVERY_JUMP
    state.epoch_floor += RECOVERY_JUMP
    retained = [obj for obj in state.objects if not outdated or not obj.HasField("manager")]
    del state.objects[:]
    state.objects.extend(retained)
    volumes = {ref_of(obj)[1:] for obj in state.objects if obj.HasField("replicated_volume")}
    for obj in state.objects:
        if not obj.HasField("event") and not obj.HasField("operation"):  # else who watches on believes to know it
            unwrap(obj).metadata.resource_version = state.index
        if obj.HasField("group"):  # who runs it is decided anew, above every epoch that anybody has seen
            assignment = obj.group.status.assignment
            epoch, stopped, previous_cause = assignment.epoch + RECOVERY_JUMP, assignment.stopped, assignment.cause
            assignment.Clear()
            assignment.epoch, assignment.stopped, assignment.cause = (
                epoch,
                stopped,
                previous_cause if stopped else cause,
            )
            for name, replicas in obj.group.status.copies.items():  # another one may have taken over since
                if not keep_replicas:
                    if (obj.group.metadata.name, name) in volumes:
                        replicas.ClearField("system")  # DRBD knows, as soon as both are there
                    replicas.ClearField("primary")
                    replicas.ClearField("partner")
                replicas.number += TIMELINE_JUMP
                replicas.generation += RECOVERY_JUMP
            if outdated:
                obj.group.status.ClearField("directories")  # their copies know better
        elif obj.HasField("cluster"):
            obj.cluster.status.history += 1
            obj.cluster.status.ClearField("heir")
        elif obj.HasField("replicated_directory") and outdated:
            obj.replicated_directory.status.ClearField("copies")
        elif obj.HasField("node"):
            obj.node.status.fence_confirmed = False
            obj.node.status.ClearField("fence_boot_id")


def check_all_stopped(members: Iterable[Member], local: str) -> None:
    """Raises ``Refused`` while the store of another member runs."""
    running = _find_running(members, local)
    if running:
        raise Refused(
            f"{running} still runs: stop hasys on every member first, the restored store begins a new history"
        )


def _find_running(members: Iterable[Member], local: str) -> str:
    """The name of another member whose store listens; empty when all are silent."""
    for member in members:
        for address in member.addresses if member.name != local else ():
            try:
                socket.create_connection((address, member.raft_port), timeout=CONNECT_TIMEOUT_SECONDS).close()
            except OSError:
                continue
            return member.name
    return ""


def store_members(state: store_pb2.Snapshot, config: NodeConfig | None = None) -> tuple[Member, ...]:
    """The members with a store: those of the backup, which may be newer than node.yaml, and this one in any case."""
    nodes = (member_from(obj.node.metadata.name, obj.node.spec) for obj in state.objects if obj.HasField("node"))
    stores = tuple(m for m in nodes if m.has_store and (config is None or m.name != config.name))
    return stores if config is None else (config.me, *stores)


def _write_journal(config: NodeConfig, backup: Backup, state: store_pb2.Snapshot, directory: LogDirectory) -> None:
    members = store_members(state, config)
    learners = frozenset(m.name for m in members if m.is_voter and m.name != config.name)
    membership = Membership(members, learners, secrets.randbits(63) | 1, backup.header.number + 1)
    term = backup.header.term + RECOVERY_JUMP
    data = pack_snapshot(membership, state.SerializeToString(deterministic=True))
    journal = Journal(directory, secrets.randbits(64), voting=True)
    journal.set_ballot(term, "")
    journal.install(SnapshotFile(state.index, term, data))
    job = journal.take_job()
    assert job is not None
    job.run()
