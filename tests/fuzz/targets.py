"""Fuzz targets for every decoder of external bytes. A decoder may reject input only in its documented way.

A target accepts arbitrary bytes. It returns if the input was accepted or rejected as documented, and any exception is a
finding. Where a checksum or a MAC would reject most inputs, the first byte selects whether the target adds a valid one,
so that the code behind the check is exercised too.
"""

import asyncio
import hmac
import ipaddress
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

import yaml
from google.protobuf.message import DecodeError

from hasys.api import client
from hasys.api.client.caller_certificate_identity import Caller
from hasys.api.schema import field_rules, manifest
from hasys.api.schema.errors import TooLarge
from hasys.api.schema.validation import check_objects
from hasys.api.server.agent_reports import plan_report_mutations
from hasys.config import node_yaml_parser as config
from hasys.guard import crash_log, json_fields, ownership_tokens, protocol
from hasys.guard import state_file as guard_plan
from hasys.lease import connectivity_probe, wire
from hasys.linux import neighbor_discovery
from hasys.model import arp
from hasys.model.errors import ConfigRefused, Refused
from hasys.model.timing import PROFILES
from hasys.monitors import ping
from hasys.reconciler.cluster import persistent_object_cache
from hasys.resources.adoption_records import RuntimeRecords
from hasys.store.backup_restore import Backup, decode_backup, encode_backup, prepare_restored_state
from hasys.store.log import file_format
from hasys.store.log.connections import FrameReader, PeerRejected, Receiver, ReceiverOwner, encode_frame
from hasys.store.raft import journal
from hasys.store.raft.core import RaftCore
from hasys.store.raft.log import SafetyViolation
from hasys.store.state_machine import ClusterStateMachine
from hasys.util.role_lock import RoleLock
from hasys.v1 import api_pb2, raft_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb
from tests.fuzz import external_targets, rpcs, samples, scratch, text_targets
from tests.sim.raft_disk import SimulatedDisk
from tests.support.memory_engine import voters

KEY = b"k" * 32
SALT = b"saltsalt"


@dataclass(frozen=True, slots=True)
class FuzzTarget:
    """A fuzz target. ``run`` tries one input, and ``seeds`` returns valid inputs to start from."""

    run: Callable[[bytes], None]
    seeds: Callable[[], list[bytes]]


# ---------------------------------------------------------------- consensus
def raft_frames(data: bytes) -> None:
    """Feed a hello and messages to the receiver in two parts, split at the offset that the first byte gives."""
    cut = data[0] if data else 0
    owner = _CountingOwner()
    receiver = Receiver(owner)
    receiver.connection_made(_NodeTransport())
    for part in (data[1 : 1 + cut], data[1 + cut :]):
        receiver.data_received(part)
    assert owner.messages == 0 or owner.greetings == 1


class _CountingOwner(ReceiverOwner):
    """A receiver owner that accepts every peer and counts its hellos and messages."""

    def __init__(self) -> None:
        self.greetings = self.messages = 0

    def check_member(self, name: str) -> None:
        pass

    def on_hello(self, receiver: Receiver, hello: raft_pb2.Hello) -> int:
        self.greetings += 1
        return 0

    def on_message(self, peer: str, message: raft_pb2.Message, network: int) -> None:
        self.messages += 1

    def on_closed(self, receiver: Receiver) -> None:
        pass

    def on_refused(self, transport: asyncio.BaseTransport | None, error: Exception) -> None:
        pass


class _NodeTransport(asyncio.Transport):
    """A transport whose peer certificate identifies a node."""

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        names = ((("organizationalUnitName", "node"),), (("commonName", "n2"),))
        return {"subject": names} if name == "peercert" else default

    def is_closing(self) -> bool:
        return False

    def abort(self) -> None:
        pass


def raft_messages(data: bytes) -> None:
    """Check that a member survives any messages, unless it stops because two peers contradict each other.

    The input is a stream of frames that come from n2 and n3 in turn. Disk writes complete immediately.
    """
    disk = SimulatedDisk()
    core = RaftCore(
        "n1", voters("n1", "n2", "n3"), timing=PROFILES["default"], opened=journal.open_journal(disk),
        machine=ClusterStateMachine(), now=1.0,
    )  # fmt: skip
    now = 1.0
    with suppress(SafetyViolation):
        for serial, message in enumerate(_decode_messages(data[:20_000])):
            now += 0.05
            core.receive(now, f"n{2 + serial % 2}", message)
            core.advance(now)
            core.take_outgoing_messages()
            job = core.take_disk_job(now)
            if job is not None:
                job.run()
                core.on_persisted(now, job)


def _decode_messages(data: bytes) -> list[raft_pb2.Message]:
    """Return the messages that precede the first undecodable one."""
    messages: list[raft_pb2.Message] = []
    with suppress(PeerRejected, DecodeError):
        messages.extend(raft_pb2.Message.FromString(body) for body in FrameReader().feed(data))
    return messages


def journal_file(data: bytes) -> None:
    """Open the input as a journal file, or as the payload of a batch with a valid checksum and a matching marker
    file.
    """
    content, markers = data[1:], file_format.new_marker_file(SALT)
    if data[:1] != b"\0":
        content = file_format.encode_header(SALT) + file_format.encode_batch(SALT, 1, data[1:])
    disk = SimulatedDisk()
    disk.create(journal.JOURNAL_FILE, content)
    disk.create(journal.MARKERS_FILE, markers)
    opened = journal.open_journal(disk)
    assert opened.loss_reason or opened.existed
    while (job := opened.journal.take_disk_job()) is not None:
        job.run()
        opened.journal.complete_disk_job(job)
    reopened = journal.open_journal(disk)
    assert not reopened.loss_reason, reopened.loss_reason
    assert reopened.journal.items == opened.journal.items


def snapshot_file(data: bytes) -> None:
    """Decode the input as a snapshot file, and restore it as the state inside a file with a valid checksum."""
    with suppress(file_format.CorruptData):
        file_format.decode_snapshot(data)
    machine = ClusterStateMachine()
    with suppress(ValueError):
        machine.restore(7, data)
        snapshot = machine.snapshot()
        machine.restore(7, snapshot)
        assert machine.snapshot() == snapshot


# ---------------------------------------------------------------- leases, guard
def probe_datagram(data: bytes) -> None:
    """Decode a probe datagram, either unchanged or with a member's valid MAC appended."""
    datagram = data[1:]
    if data[:1] != b"\0":
        datagram += hmac.digest(KEY, datagram, "sha256")[: wire.MAC_LENGTH]
    with suppress(wire.DatagramRefused):
        message = connectivity_probe.decode(datagram, "demo", lambda node: KEY if node == "n1" else None)
        assert (
            connectivity_probe.decode(connectivity_probe.encode(message, "demo", KEY), "demo", lambda node: KEY)
            == message
        )


def _probe_seeds() -> list[bytes]:
    network_path = connectivity_probe.NetworkPath("w", 1, large=True)
    messages = (
        connectivity_probe.ProbeRequest("n1", 7, network_path, frozenset({network_path})),
        connectivity_probe.ProbeReply("n1", 7, network_path),
    )
    return [b"1" + connectivity_probe.encode(message, "demo", KEY)[: -wire.MAC_LENGTH] for message in messages]


def lease_datagram(data: bytes) -> None:
    """Decode a lease datagram, either unchanged or with a member's valid MAC appended."""
    datagram = data[1:]
    if data[:1] != b"\0":
        datagram += hmac.digest(KEY, datagram, "sha256")[: wire.MAC_LENGTH]
    with suppress(wire.DatagramRefused):
        message = wire.decode(datagram, "demo", lambda node: KEY if node == "n1" else None)
        decoded = wire.decode(wire.encode(message, KEY), "demo", lambda node: KEY)
        # Durations are not compared, because they may be rounded by a microsecond to the safe side.
        assert (type(decoded), decoded.node, decoded.seq, decoded.nonce) == (
            type(message), message.node, message.seq, message.nonce,
        )  # fmt: skip


def guard_request(data: bytes) -> None:
    """Parse a request from the agent, and check that an accepted request survives encoding and parsing again."""
    with suppress(json_fields.BadMessage):
        number, request = protocol.parse_request(data)
        encoded = json_fields.encode({"id": number, **protocol.request_to_json(request)})
        assert protocol.parse_request(encoded) == (number, request)


def guard_state_file(data: bytes) -> None:
    """Load the file in which the guard records what it must undo."""
    with suppress(guard_plan.StateFileCorrupt):
        _scratch_path("plan.json").write_bytes(data)
        guard_plan.StateFile(_scratch_path("plan.json").parent).load()


def link_packets(data: bytes) -> None:
    """Parse packets that any host on the link can send: ARP, neighbor advertisements and ping replies."""
    for claim in (arp.parse_claim(data), neighbor_discovery.parse_advertisement(data)):
        if claim is not None:
            ipaddress.ip_address(claim.address)
    for version in (4, 6):
        ping.is_echo_reply(data, version, 7)


# ---------------------------------------------------------------- manifests, requests
def manifests(data: bytes) -> None:
    """Load a manifest written by a user, and check that accepted objects can be printed and loaded again."""
    text = data.decode("utf-8", "replace")
    try:
        objects = manifest.load([("f.yaml", text)]).objects
    except Refused:
        return
    for obj in objects:
        field_rules.fill_defaults(obj)  # Defaults are printed too.
    printed = "---\n".join(manifest.to_yaml(obj) for obj in objects)
    assert manifest.load([("g.yaml", printed)]).objects == objects, printed


def apply_or_report(data: bytes) -> None:
    """Decode an Apply or a Report request, and apply the resulting command."""
    machine = _new_machine()
    with suppress(DecodeError, TooLarge):
        if data[:1] == b"\0":
            report = api_pb2.ReportRequest.FromString(data[1:])
            _, mutations = plan_report_mutations(report, Caller("node", report.node), machine)
        else:
            objects = api_pb2.ApplyRequest.FromString(data[1:]).objects
            for obj in objects:
                field_rules.fill_defaults(obj)
            if check_objects(objects, machine):
                return
            mutations = [store_pb2.Mutation(put_spec=obj) for obj in objects]
        machine.apply(1000, store_pb2.Command(id="x", mutations=mutations).SerializeToString())


def rpc_call(data: bytes) -> None:
    """Send an Apply, a Report or another RPC through its service."""
    _rpc_target()(data)


@cache
def _rpc_target() -> Callable[[bytes], None]:
    return rpcs.make_target(_new_machine(), _config())


def log_command(data: bytes) -> None:
    """Check that applying any log entry never raises, and that the state survives a snapshot and a restore."""
    machine = _new_machine()
    machine.apply(1000, data)
    restored = ClusterStateMachine()
    restored.restore(1000, machine.snapshot())
    assert restored.snapshot() == machine.snapshot()


# ---------------------------------------------------------------- files
def node_yaml(data: bytes) -> None:
    """Load node.yaml, which hasys writes and users edit."""
    path = _scratch_path("node.yaml")
    path.write_bytes(data)
    with suppress(ConfigRefused):
        config.load(path)


def client_yaml(data: bytes) -> None:
    """Load client.yaml, which hasys writes and users edit."""
    path = _scratch_path("client.yaml")
    path.write_bytes(data)
    with suppress(ConfigRefused):
        client.load_context(path)


def backup_file(data: bytes) -> None:
    """Decode the input as a backup file, or as the state inside a backup with a valid checksum.

    A store must be able to start from any backup that is accepted.
    """
    header = api_pb2.BackupHeader(cluster_id="c1", term=3)
    raw = data[1:] if data[:1] == b"\0" else encode_backup(Backup(header, data[1:]))
    with suppress(Refused):
        backup = decode_backup(raw)
        state = prepare_restored_state(backup, _config())
        ClusterStateMachine().restore(state.index, state.SerializeToString())


def runtime_files(data: bytes) -> None:
    """Read the input as each of the files that the processes of a node store outside the log."""
    path = _scratch_path("r/kept.json")
    path.write_bytes(data)
    persistent_object_cache.read(path)
    crash_log.read(path)
    path.with_suffix(".pid").write_bytes(data)
    RoleLock(path.parent, "kept").recorded_holder()
    RuntimeRecords(_scratch_path("r").parent).read("r", "kept")
    with suppress(Refused):
        ownership_tokens.load(path)


@cache
def _config() -> config.NodeConfig:
    _scratch_path("backup.yaml").write_text(yaml.safe_dump(samples.NODE))
    return config.load(_scratch_path("backup.yaml"))


def _scratch_path(name: str) -> Path:
    _prepare_directory(scratch.path(""))
    return scratch.path(name)


@cache
def _prepare_directory(directory: Path) -> None:
    """Create the private files that must exist next to node.yaml, unless a concurrent target already has.

    This is cached per directory, because tests of another module may run in between and replace the directory.
    """
    for name in ("node.key", "node.secret"):
        Path(directory, name).touch(mode=0o600)
    Path(directory, "r").mkdir(exist_ok=True)


def _new_machine() -> ClusterStateMachine:
    """Return a state machine that holds a small cluster."""
    machine = ClusterStateMachine()
    machine.restore(0, _initial_snapshot())
    return machine


@cache
def _initial_snapshot() -> bytes:
    machine = ClusterStateMachine()
    objects = _sample_objects()
    nodes = [pb.Object(node=pb.Node(metadata=pb.Metadata(name=name))) for name in ("n1", "n2")]
    for serial, obj in enumerate([*nodes, *objects], 1):
        put = store_pb2.Command(id=str(serial), mutations=[store_pb2.Mutation(put_spec=obj)])
        machine.apply(serial, put.SerializeToString())
    return machine.snapshot()


# ---------------------------------------------------------------- seeds
def _sample_objects() -> list[pb.Object]:
    return list(manifest.load([("f", samples.MANIFEST)]).objects)


def _command_seeds() -> list[bytes]:
    objects = _sample_objects()
    mutations = [store_pb2.Mutation(put_spec=obj) for obj in objects]
    mutations.append(store_pb2.Mutation(delete=pb.Key(kind="Group", name="web")))
    mutations.append(store_pb2.Mutation(record=pb.Event(reason="Started", message="x")))
    return [store_pb2.Command(id="a", mutations=[mutation]).SerializeToString() for mutation in mutations]


def _request_seeds() -> list[bytes]:
    objects = _sample_objects()
    status = api_pb2.StatusReport(
        key=pb.Key(kind="Delay", group="web", name="pause"), status=pb.ResourceStatus(state="Running", epoch=1)
    )
    return [
        b"\1" + api_pb2.ApplyRequest(objects=objects).SerializeToString(),
        b"\0" + api_pb2.ReportRequest(node="n1", statuses=[status], events=[pb.Event(reason="x")]).SerializeToString(),
    ]


def _journal_seeds() -> list[bytes]:
    records = [
        raft_pb2.Record(base=raft_pb2.Base(index=1, term=0)),
        raft_pb2.Record(standing=raft_pb2.Standing(incarnation=1, voting=True)),
        raft_pb2.Record(ballot=raft_pb2.Ballot(term=2, voted_for="n1")),
        raft_pb2.Record(entry=raft_pb2.LogEntry(index=2, term=2, command=b"\0x")),
        raft_pb2.Record(truncate=2),
    ]
    payload = raft_pb2.Batch(records=records).SerializeToString()
    return [b"\1" + payload, b"\0" + file_format.encode_header(SALT) + file_format.encode_batch(SALT, 1, payload)]


def _snapshot_seeds() -> list[bytes]:
    return [_initial_snapshot(), file_format.encode_snapshot(file_format.SnapshotFile(5, 1, b"state"))]


def _node_yaml_seeds() -> list[bytes]:
    return [yaml.safe_dump(samples.NODE).encode()]


def _backup_seeds() -> list[bytes]:
    header = api_pb2.BackupHeader(cluster="demo", cluster_id="c1", term=3)
    return [b"\1" + _initial_snapshot(), b"\0" + encode_backup(Backup(header, _initial_snapshot()))]


def _last_known_seed() -> bytes:
    objects = _sample_objects()
    return bytes(api_pb2.ListResponse(objects=objects).SerializeToString())


TARGETS = {
    "frames": FuzzTarget(
        raft_frames, lambda: [b"\3" + encode_frame(raft_pb2.Hello(protocol=1, name="n2")) + samples.raft_stream()]
    ),
    "raft": FuzzTarget(raft_messages, lambda: [samples.raft_stream()]),
    "journal": FuzzTarget(journal_file, _journal_seeds),
    "snapshot": FuzzTarget(snapshot_file, _snapshot_seeds),
    "probe": FuzzTarget(probe_datagram, _probe_seeds),
    "lease": FuzzTarget(lease_datagram, lambda: samples.lease_datagrams(KEY)),
    "guard": FuzzTarget(guard_request, lambda: samples.GUARD_REQUESTS),
    "book": FuzzTarget(guard_state_file, lambda: samples.GUARD_STATE_FILES),
    "manifest": FuzzTarget(manifests, lambda: [samples.MANIFEST.encode()]),
    "request": FuzzTarget(apply_or_report, _request_seeds),
    "rpc": FuzzTarget(rpc_call, lambda: rpcs.seeds(_sample_objects())),
    "command": FuzzTarget(log_command, _command_seeds),
    "node-yaml": FuzzTarget(node_yaml, _node_yaml_seeds),
    "client-yaml": FuzzTarget(client_yaml, lambda: [samples.CLIENT_YAML]),
    "claims": FuzzTarget(link_packets, lambda: samples.LINK_PACKETS),
    "backup": FuzzTarget(backup_file, _backup_seeds),
    "kept": FuzzTarget(runtime_files, lambda: [_last_known_seed(), *samples.RUNTIME_FILES]),
    "notes": FuzzTarget(external_targets.guard_crash_log, lambda: samples.CRASH_LOGS),
    "arbiter": FuzzTarget(external_targets.arbiter_area, external_targets.arbiter_seeds),
    "import": FuzzTarget(external_targets.imported_config, external_targets.imported_seeds),
    "drbd": FuzzTarget(external_targets.drbd_status, lambda: samples.DRBD_STATUSES),
    "small": FuzzTarget(external_targets.small_decoders, external_targets.small_seeds),
    "jobs": FuzzTarget(text_targets.scheduled_jobs, lambda: text_targets.JOBS),
    "start-lines": FuzzTarget(text_targets.start_scripts, lambda: text_targets.JOBS),
    "programs": FuzzTarget(text_targets.unpackaged_programs, lambda: text_targets.PROGRAMS),
    "settings": FuzzTarget(text_targets.application_settings, lambda: text_targets.SETTINGS),
    "includes": FuzzTarget(text_targets.database_settings, lambda: text_targets.INCLUDES),
}
"""The targets, keyed by the name that ``make fuzz`` accepts."""
