"""Test that each decision about the message of another process rests on a field, or else on a frozen phrase."""

import json
import re
import sys
from dataclasses import asdict, replace
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import anyio
import grpc
import pytest

from hasys.api.client.caller_certificate_identity import Authenticator
from hasys.api.schema import protobuf_time_conversion
from hasys.api.schema.errors import REASON, Fault, Invalid, NotAMember, UnknownKind, from_status, to_status
from hasys.api.schema.kinds import Ref
from hasys.api.schema.render import to_json
from hasys.api.schema.user_roles import Permissions
from hasys.api.server.editor_permissions import check_editor_changes
from hasys.api.server.forwarding import _relay_error
from hasys.cli.commands.check import find_problems
from hasys.conversion.placement_input import resource_of
from hasys.directories.control_protocol import Event
from hasys.directories.protocol.replica_set import ReplicaEvent, ReplicaSet
from hasys.guard import state_file, undelivered_reports, unmount
from hasys.guard.undelivered_reports import OverrideReport
from hasys.linux.disks import process_holders
from hasys.linux.disks.device import Disk
from hasys.linux.disks.disk_operations import LinuxDiskOperations
from hasys.manager.routes import error_response
from hasys.model import compat
from hasys.model.cluster_view import ClusterView
from hasys.model.errors import HasysError
from hasys.model.network_faults import LARGE_PACKETS_LOST
from hasys.model.timing import PROFILES
from hasys.monitors.network_monitor import NetworkMonitor
from hasys.reconciler.replicas.directory.worker_supervisor import ReplicaVerification
from hasys.resources.driver import DriverContext, ResourceInstance, State
from hasys.resources.virtual_ip import farm_driver
from hasys.resources.virtual_ip.farm_driver import is_sending_probes
from hasys.resources.volume.mounts import MountManager, UnmountResult
from hasys.resources.volume.shared_disk import SharedDiskDriver
from hasys.store.leader.cluster_status_builder import StatusBuilder
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.placement.builders import make_node

pytestmark = pytest.mark.anyio
NONSENSE = "xyzzy"


# 1. A disk that cannot move


def stored_blocker(status: pb.ResourceStatus) -> str:
    disk = pb.Object(shared_disk=pb.SharedDisk(status=status))
    return resource_of(Ref("SharedDisk", "db", "data"), disk).move_blocker


def disk_driver(mounts: Mock) -> tuple[SharedDiskDriver, Mock]:
    """Return a driver, and a mock that records the calls of ``on_change`` and ``record_event``."""
    calls = Mock()
    mounts.path_watch = MountManager().path_watch
    context = DriverContext(ResourceInstance("n1", "db", "data", 1), AsyncMock(), calls.on_change, calls.record_event)
    return SharedDiskDriver(context, pb.SharedDiskSpec(device="/dev/sdb", mount_point="/srv"), Mock(), mounts), calls


def check_risks(driver: SharedDiskDriver, mounts: Mock, *blockers: str, renamed: str = "") -> None:
    mounts.unmount_blockers.return_value, mounts.mounted_by_others.return_value = blockers, ()
    mounts.rename_warning.return_value = renamed
    driver._report_failover_risks()
    driver._set_running()


def test_move_blocker_comes_from_field() -> None:
    assert stored_blocker(pb.ResourceStatus(message=NONSENSE, move_blocker="a loop device")) == "a loop device"


@pytest.mark.parametrize(("blockers", "expected"), [(("a", "b"), "a; b; renamed"), ((), "")])
def test_driver_reports_its_move_blocker(blockers: tuple[str, ...], expected: str) -> None:
    driver, _ = disk_driver(mounts := Mock())
    check_risks(driver, mounts, *blockers, renamed="renamed")
    assert driver.condition.move_blocker == expected


def test_standing_move_blocker_causes_one_report_and_one_event() -> None:
    driver, calls = disk_driver(mounts := Mock())
    for _ in range(3):
        check_risks(driver, mounts, "a", "b")
    assert calls.on_change.call_count == 1
    check_risks(driver, mounts, "a")
    calls.record_event.assert_called_once_with("CannotLetGo", "a; b")
    driver.set_state(State.STOPPING)
    assert driver.condition.move_blocker == ""
    check_risks(driver, mounts)
    calls.record_event.assert_called_with("ProblemResolved", "CannotLetGo")


def test_unset_status_fields_add_no_json_keys() -> None:
    status = to_json(pb.Object(shared_disk=pb.SharedDisk(status=pb.ResourceStatus(state="Running"))))["status"]
    assert not {"moveBlocker", "probing"} & status.keys()


# 2. A farm instance that sends probes but receives none


def test_probing_comes_from_field() -> None:
    assert is_sending_probes(pb.ResourceStatus(state="Starting", message=NONSENSE, probing=True))
    assert not is_sending_probes(pb.ResourceStatus(state="Starting", message=NONSENSE))


async def test_instance_reports_that_it_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    addresses = Mock(add=AsyncMock(), **{"assignments.return_value": ()})  # type: ignore[arg-type]
    addresses.link.return_value.hardware = farm_driver.ETHERNET
    spec = pb.VirtualIPSpec(address="10.0.0.9/24", interface=pb.Interface(name="eth0"))
    driver = farm_driver.FarmInstanceIP(
        Mock(instance=ResourceInstance("n1", "web@n1", "ip", 1)), spec, addresses, farm_driver.FarmSettings(7)
    )
    monkeypatch.setattr(driver, "_link_checker", Mock(check=lambda now: ("", 0.0)))
    monkeypatch.setattr(driver, "_probe_and_list_unreachable_nodes", lambda link, now: "n2")
    await driver._reconcile(anyio.current_time())
    assert driver.condition.probing
    driver.set_state(State.STARTING, "waiting")
    assert not driver.condition.probing


# 3. Processes that block an unmount


async def unmount_result(output: str) -> UnmountResult:
    manager = cast(Any, MountManager())
    manager._mounts_of, manager._run = lambda disk: (), AsyncMock(return_value=(1, output))
    return cast(UnmountResult, await manager.unmount(Disk("/dev/none"), "/srv", kill=False, include_device=True))


async def test_processes_come_from_marker_line() -> None:
    assert await unmount_result(f'{{"processes": true}}\n{NONSENSE}\n') == (NONSENSE, True)
    assert await unmount_result(f"{NONSENSE}\n") == (NONSENSE, False)


@pytest.mark.parametrize("has_processes", [True, False])
async def test_unmount_program_prints_the_marker_line(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], has_processes: bool
) -> None:
    holders = process_holders.identify([1]) if has_processes else []
    monkeypatch.setattr(process_holders, "find_holders", lambda criteria: holders)
    monkeypatch.setattr(LinuxDiskOperations, "unmount", lambda self: None)
    monkeypatch.setattr(LinuxDiskOperations, "is_in_use", lambda self: True)
    monkeypatch.setattr(LinuxDiskOperations, "_kernel_holders", lambda self: iter(["it is swap"]))
    monkeypatch.setattr(unmount, "disk_at", lambda path: Disk(path, "", 0))
    monkeypatch.setattr(sys, "argv", ["unmount", "/nonexistent/device", "/nonexistent/point"])
    assert unmount.main() == 1
    output = capsys.readouterr().out
    assert ('{"processes": true}' in output) == has_processes


# 4. An adopted quorum override. Its tests are in tests/unit/reconciler/test_two_node_standby_groups_sender.py
# (the reader) and in tests/unit/guard/test_quorum_override.py (the writer).

OLD_REPORT_FIELDS = ("serial", "time", "group", "epoch", "begun", "cause", "since", "why")
ADOPTED = OverrideReport(8, 2.5, "web", 5, False, "the leader took it over as epoch 6", 1.5, "fire", adopted=True)


def test_reports_in_the_state_file_keep_their_order() -> None:
    (values,) = state_file._to_json(state_file.PersistentState(reports=(ADOPTED,)))["reports"]
    assert dict(zip(OLD_REPORT_FIELDS, values, strict=False)) | {"adopted": True} == asdict(ADOPTED)
    assert undelivered_reports.OVERRIDE_REPORT_FIELDS[: len(OLD_REPORT_FIELDS)] == list(OLD_REPORT_FIELDS)


def test_state_file_is_read_with_and_without_adopted_flag() -> None:
    raw = state_file._to_json(state_file.PersistentState(reports=(ADOPTED,)))
    assert state_file._parse(json.dumps(raw).encode()).reports == (ADOPTED,)
    del raw["reports"][0][len(OLD_REPORT_FIELDS) :]
    assert state_file._parse(json.dumps(raw).encode()).reports == (replace(ADOPTED, adopted=False),)


# 5. The result of comparing a replica


def is_identical(event: Event) -> bool:
    verification = ReplicaVerification(["n2"])
    verification.on_message(Event("DirectoryCopies", "the copy on n2 has everything"))
    assert not verification.is_done
    verification.on_message(event)
    assert verification.is_done
    return verification.result()[0]


def test_verdict_comes_from_fields() -> None:
    assert is_identical(Event("DirectoryCopies", NONSENSE, replica="n2", verdict="same"))
    assert not is_identical(Event("DirectoryCopies", NONSENSE, replica="n2", verdict="different"))


def test_worker_reports_its_verdicts() -> None:
    events: list[ReplicaEvent] = []
    replicas, peer = Mock(_on_event=events.append, _drop_reasons={}), Mock(node="n2")
    ReplicaSet._on_verification_result(replicas, peer, Mock(mismatches={}, read_error=None))
    ReplicaSet._drop_out_of_sync_replica(replicas, peer, NONSENSE)
    assert [(event.replica, event.verdict) for event in events] == [("n2", "same"), ("n2", "different")]


# 6. A link that is down. This is a token without a field.


def link_error(**link: object) -> str:
    state = SimpleNamespace(name="eth1", **{"alternative_names": (), "up": True, "carrier": True, **link})
    return NetworkMonitor._link_error(Mock(_links=Mock(link=lambda name: state if link else None)), "eth0")


def test_link_fault_is_recognized_whatever_follows_prefix() -> None:
    assert compat.is_link_fault("eth0", compat.format_link_fault("eth0", NONSENSE))
    assert not compat.is_link_fault("eth0", compat.format_link_fault("eth0.5", NONSENSE))


def test_stored_link_fault_is_recognized() -> None:
    assert compat.is_link_fault("eth0", "interface eth0 has no carrier: cable or switch port")


def test_link_faults_keep_their_prefix() -> None:
    texts = [link_error(), link_error(up=False), link_error(carrier=False), link_error(alternative_names=("eth0",))]
    assert [text.startswith("interface eth0 ") for text in texts] == [True, True, True, False]


# 7 and 8. The message of a node


def node_view(*, cut: tuple[str, ...] = (), expires_in: int = 10**9) -> api.NodeView:
    """Return the status of a node as the leader builds it."""
    engine = Mock(status=lambda: Mock(message="", certificate_errors={}))
    builder = Mock(_engine=engine, get_lost_paths=lambda name: [], metrics={})
    view = ClusterView(
        PROFILES["default"], 0.0, 0.0, now=100.0, nodes={"n1": make_node("n1", 100.0, unreachable_addresses=cut)}
    )
    node = pb.Node(metadata=pb.Metadata(name="n1"))
    node.status.certificate_ends.seconds = protobuf_time_conversion.now().seconds + expires_in
    return StatusBuilder._node_status(builder, node, view, {})


def causes_warning(message: str, code: str = "") -> bool:
    node = api.NodeView(name="n1", state="Ready", message=message, message_code=code)
    status = api.StatusResponse(cluster=api.ClusterView(quorum=True), nodes=[node])
    return bool(list(find_problems(status, datetime.now(UTC))))


def test_check_recognizes_certificate_message_by_code() -> None:
    assert not causes_warning(NONSENSE, "CertificateExpiring")
    assert causes_warning(NONSENSE)


def test_leader_gives_the_certificate_message_its_code() -> None:
    node = node_view(expires_in=86400)
    assert node.message_code == "CertificateExpiring"
    assert node_view().message_code == ""


@pytest.mark.parametrize("cut", ["10.0.0.2", LARGE_PACKETS_LOST])
def test_leader_gives_a_path_fault_its_code(cut: str) -> None:
    node = node_view(cut=(cut,), expires_in=86400)
    assert node.message_code == "PathFault"


# 9 to 11. Refusals


def rpc_error(code: grpc.StatusCode, text: str, trailing: Any = ()) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(*trailing), text)


async def received(error: HasysError) -> HasysError:
    """Return the error as a client sees it after a follower has forwarded it."""
    context = AsyncMock()
    await _relay_error(context, rpc_error(*to_status(error)))
    return from_status(rpc_error(*context.abort.call_args.args))


async def test_removal_comes_from_trailer() -> None:
    assert isinstance(await received(NotAMember(NONSENSE)), NotAMember)
    assert not isinstance(from_status(rpc_error(grpc.StatusCode.PERMISSION_DENIED, NONSENSE)), NotAMember)


async def test_removed_agent_is_told_so() -> None:
    with pytest.raises(NotAMember) as raised:
        Authenticator("id", {}).authenticate(b"CN=n3,OU=node,O=hasys:id")
    assert isinstance(await received(raised.value), NotAMember)


@pytest.mark.parametrize("kind", ["Monitor", "종류/\n%41"])
async def test_unknown_kind_comes_from_trailer(kind: str) -> None:
    assert re.fullmatch("[ -~]+", str(dict(to_status(UnknownKind(kind, NONSENSE))[2])[REASON])), "valid metadata"
    error = await received(UnknownKind(kind, NONSENSE))
    assert isinstance(error, UnknownKind)
    assert error.kind == kind


async def code_in_browser(message: str, code: str = "") -> str:
    error = await received(Invalid([Fault(Ref("Group", "", "web"), "spec", message, code)]))
    return error_response(error)[0].faults.faults[0].code


async def test_denial_comes_from_code() -> None:
    assert await code_in_browser(NONSENSE, "AdministratorOnly") == "AdministratorOnly"
    assert await code_in_browser(NONSENSE) == ""


def test_denials_have_their_code() -> None:
    group = pb.Object(group=pb.Group(metadata=pb.Metadata(name="web", labels={"team": "shop"})))
    group.group.spec.failover.reboot_failed_node = True
    faults = list(check_editor_changes(group, None, cast(Permissions, Mock()), ["team"]))
    assert {fault.field.partition(".")[0] for fault in faults} == {"spec", "metadata"}
    assert all(f.code == "AdministratorOnly" for f in faults)
