"""Test when a SharedDisk is reserved and what it reports, on a fake ``/sys`` and a fake LUN, in virtual time."""

import errno
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import ANY, AsyncMock, Mock, patch

import anyio
import pytest

from hasys.api.schema.kinds import Resource
from hasys.api.schema.kinds.shared_disk import KIND
from hasys.api.server.editor_permissions import check_editor_changes
from hasys.config.arbiter import parse_location
from hasys.linux.disks import reservation
from hasys.linux.disks.device import Disk
from hasys.linux.disks.luns import sibling_volumes_command
from hasys.linux.disks.scsi import ScsiPath
from hasys.model.errors import Refused
from hasys.node.creation.arbiter_setting import ArbiterOptions, prepare_arbiter
from hasys.node.doctor import arbiter as doctor_arbiter
from hasys.node.doctor.host_checks import BAD, GOOD, Finding
from hasys.node.volumes import reservations
from hasys.resources.driver import DriverContext, PermanentError, ResourceInstance, State
from hasys.resources.kind_registration import PreflightContext
from hasys.resources.volume import late_paths
from hasys.resources.volume.kind_registration import SHARED_DISK
from hasys.resources.volume.reservation import CHECK_SECONDS, DiskReservation
from hasys.resources.volume.reservation_rules import create_key, is_older
from hasys.resources.volume.shared_disk import SharedDiskDriver
from hasys.v1 import objects_pb2 as pb
from tests.support.fake_san import DEVICE, VOLUME, FakeSan
from tests.support.messages import has_message
from tests.support.scsi_target import FakeLun
from tests.support.sysfs import FakeSysfs

pytestmark = pytest.mark.anyio

PATHS, EPOCH, TTL = ("/dev/sda", "/dev/sdb"), 5, 4.0
AUTO, DISABLED = pb.SharedDiskSpec.Auto, pb.SharedDiskSpec.Disabled


class Node(FakeSan):
    """A node on which the disk of the group "web" is not mounted yet."""

    def __init__(self, sysfs: FakeSysfs) -> None:
        super().__init__(sysfs)
        self.lun, self.mounted = FakeLun(), []
        self.listing = "  /dev/sdc: open failed\n  /dev/sdb \n"
        """The output of lvs. The fake /sys has a device of that name."""
        for lower, upper in (("8:0", "dm-0"), ("8:16", "dm-0"), ("253:0", "dm-1")):
            sysfs.add_holder(lower, upper)
        for name in ("sda", "sdb"):
            (sysfs.root / "devices" / name / "device/wwid").write_text("naa.600")
        self.resource = pb.SharedDisk(
            metadata=pb.Metadata(name="disk", group="web"),
            spec=pb.SharedDiskSpec(device=DEVICE, mount_point="/srv/data", reservation=AUTO),
        )
        self.resources: dict[str, Resource] = {"disk": self.resource}
        self.permit, self.record_event = AsyncMock(), Mock()
        self.context = DriverContext(
            ResourceInstance("n1", "web", "disk", EPOCH), self.permit, Mock(), self.record_event,
            get_group_resources=lambda: self.resources, get_lease_ttl=lambda: TTL,
        )  # fmt: skip
        self.reservation = DiskReservation(self.context, self.resource.spec, self)

    def disk(self, device: str) -> Disk:
        return Disk(device, VOLUME if device == DEVICE else "253:2")

    def add_volume(self) -> None:
        self.stack("dm-2", "253:2", "dm-0", dm__uuid="LVM-2", dm__name="san-other")
        self.sysfs.add_holder("253:0", "dm-2")

    def reserve_elsewhere(self, epoch: int = EPOCH - 1, group: str = "web") -> None:
        self.lun.keys, self.lun.holder = {"peer": create_key(group, epoch, ())}, "peer"

    @contextmanager
    def claim(self, volumes: Sequence[str]) -> Iterator[None]:
        if (self.mounted and "/dev/dm-1" in volumes) or {Path(each).name for each in volumes} & {*self.paths_in_map}:
            raise OSError(errno.EBUSY, "busy")
        yield

    async def ask_lun(self, verb: str, nodes: Sequence[str], **arguments: Any) -> reservation.Reply:
        return reservation.execute(verb, nodes, **arguments)

    async def change_path(self, verb: str, node: str) -> None:
        link = self.sysfs.root / "devices/dm-0/slaves" / Path(node).name
        link.unlink() if verb == "del" else link.symlink_to(self.sysfs.root / "devices" / link.name)

    async def list_sibling_volumes(self, number: str) -> str:
        return self.listing

    @property
    def paths_in_map(self) -> list[str]:
        return sorted(link.name for link in (self.sysfs.root / "devices/dm-0/slaves").iterdir())

    async def start(self) -> None:
        async with self.reservation.held(VOLUME, Mock()):
            self.mounted = [Mock(device=VOLUME, point="/srv/data", writable=True, type="ext4")]

    async def stop(self) -> None:
        self.mounted = []
        await self.reservation.finish(VOLUME)

    @property
    def is_holder(self) -> bool:
        return self.lun.holder in PATHS and set(self.lun.keys) == set(PATHS)


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    node = Node(FakeSysfs(tmp_path, monkeypatch))
    monkeypatch.setattr(ScsiPath, "_execute", lambda path, command, data: node.lun.execute(path.node, command, data))
    monkeypatch.setattr(reservation, "claim", node.claim)
    monkeypatch.setattr(reservations, "number_of", lambda device: node.disk(device).number)
    monkeypatch.setattr(reservations, "_list_sibling_volumes", lambda number: node.listing)
    monkeypatch.setattr(late_paths, "RULES_DIRECTORY", tmp_path / "rules.d")
    return node


async def test_start_takes_the_lun_at_once_and_a_stop_keeps_it(node: Node) -> None:
    node.reserve_elsewhere()
    with anyio.fail_after(1):
        await node.start()
    await node.reservation.check(VOLUME)
    assert (node.reservation.warning, node.reservation.loss, node.record_event.call_count) == ("", "", 0)
    await node.stop()
    assert node.is_holder
    with anyio.fail_after(1):
        await node.start()


async def test_reservation_counts_as_held_only_while_the_storage_has_it(node: Node) -> None:
    await node.start()
    assert node.reservation.is_held
    adopted = DiskReservation(node.context, node.resource.spec, node)
    assert adopted.is_held is None
    await adopted.check(VOLUME)
    assert adopted.is_held
    node.lun.keys, node.lun.holder = {}, ""
    await adopted.check(VOLUME, at_once=True)
    assert adopted.is_held is False


async def test_disk_with_an_obstacle_does_not_count_as_held(node: Node) -> None:
    node.add_volume()
    await node.start()
    assert node.reservation.is_held is False


async def test_no_path_is_registered_while_the_old_mount_exists(node: Node) -> None:
    await node.start()
    node.reserve_elsewhere()
    with pytest.raises(PermanentError) as error:
        await node.start()
    assert has_message(str(error.value), "shared_disk.reservation_failed")
    await node.reservation.check(VOLUME)
    assert list(node.lun.keys) == ["peer"]


@pytest.mark.parametrize("epoch", [EPOCH, EPOCH + 1])
async def test_key_of_a_successor_is_preempted_only_with_a_fresh_permit(node: Node, epoch: int) -> None:
    node.reserve_elsewhere(epoch)
    expiry = anyio.current_time() + 5 * TTL

    async def wait_for_permit() -> None:
        if anyio.current_time() > expiry:
            await anyio.sleep_forever()

    node.permit.side_effect = wait_for_permit
    with anyio.move_on_after(1000):
        await node.start()
    assert list(node.lun.keys) == ["peer"]
    node.permit.side_effect = None  # As for a group that was created again.
    await node.start()
    assert node.is_holder


def test_epochs_in_keys_wrap_around() -> None:
    assert is_older(create_key("web", 65535, ()), 65536)
    assert not is_older(create_key("web", 65536, ()), 65535)


async def test_driver_fails_when_another_node_has_reserved(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    await node.start()
    monkeypatch.setattr(node, "has_failed", AsyncMock(return_value=False))
    driver = SharedDiskDriver(node.context, node.resource.spec, Mock(), node, reservation=node.reservation)
    with anyio.fail_after(100):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(driver.run)
            await anyio.sleep(30)
            node.reserve_elsewhere(EPOCH + 1)
    assert driver.condition.state is State.FAILED
    assert has_message(driver.condition.message, "shared_disk.reservation_lost")


async def test_forgotten_reservation_is_reported_and_not_renewed(node: Node) -> None:
    await node.start()
    node.lun.keys, node.lun.holder = {}, ""
    await node.reservation.check(VOLUME)
    assert has_message(node.reservation.warning, "shared_disk.reservation_absent")
    assert (node.lun.keys, node.reservation.loss) == ({}, "")


@pytest.mark.parametrize("is_added_by_multipathd", [False, True])
async def test_path_that_was_down_is_registered_before_it_is_used(node: Node, is_added_by_multipathd: bool) -> None:
    node.lun.down = {"/dev/sda"}
    await node.start()
    await node.reservation.check(VOLUME)
    assert node.paths_in_map == ["sdb"]
    assert has_message(node.reservation.warning, "shared_disk.paths_unused", paths="sda")
    node.lun.down = set()
    if is_added_by_multipathd:
        await node.change_path("add", "/dev/sda")
    await anyio.sleep(CHECK_SECONDS)
    await node.reservation.check(VOLUME)
    assert (node.paths_in_map, node.is_holder, node.reservation.warning) == (["sda", "sdb"], True, "")


async def test_path_that_was_down_is_not_registered_after_a_failover(node: Node) -> None:
    node.lun.down = {"/dev/sda"}
    await node.start()
    node.reserve_elsewhere(EPOCH + 1)
    node.lun.down = set()
    await node.reservation.check(VOLUME)
    assert list(node.lun.keys) == ["peer"]
    await node.stop()
    assert node.paths_in_map == ["sda", "sdb"]


async def test_udev_has_the_key_while_the_disk_is_mounted(node: Node) -> None:
    await node.start()
    [rule] = late_paths.RULES_DIRECTORY.iterdir()
    assert '=="naa.600"' in rule.read_text()
    assert rule.read_text().endswith(f' {node.lun.keys["/dev/sda"]}"\n')
    await node.stop()
    assert not rule.exists()


async def test_silent_storage_is_neither_unsupported_nor_a_loss(node: Node) -> None:
    await node.start()
    node.lun.down = set(PATHS)
    await anyio.sleep(CHECK_SECONDS)
    await node.reservation.check(VOLUME)
    assert (node.reservation.warning, node.reservation.loss) == ("", "")
    await node.stop()
    with pytest.raises(PermanentError):
        await node.start()


@pytest.mark.parametrize(
    "obstacle", ["unsupported", "lun_shared", "inactive_volume", "unlisted", "earlier_step", "raid"]
)
async def test_disk_that_cannot_be_reserved_gets_one_warning(node: Node, obstacle: str) -> None:
    if obstacle == "unsupported":
        node.lun.is_supported = False
    elif obstacle == "lun_shared":
        node.add_volume()
    elif obstacle == "inactive_volume":
        node.listing += "  /dev/mapper/san-other\n"
    elif obstacle == "unlisted":
        node.listing = ""
    elif obstacle == "raid":
        (node.sysfs.root / "devices/dm-1/dm/name").write_text("san-data_rimage_0")
    else:
        node.resources["lvm"] = pb.OcfResource(metadata=pb.Metadata(name="lvm"))
        node.resource.spec.after.append("lvm")
    await node.start()
    await node.reservation.check(VOLUME)
    [((reason, cause), _)] = node.record_event.call_args_list
    assert (reason, node.lun.keys, node.reservation.warning) == ("RiskFound", {}, "")
    assert has_message(cause, f"shared_disk.reservation_{obstacle}")
    if obstacle != "earlier_step":
        assert reservations.check(DEVICE, "web", [DEVICE]) == cause


@pytest.mark.parametrize("is_own", [True, False])
async def test_other_volume_is_no_obstacle_if_the_group_has_it_or_the_lun(node: Node, is_own: bool) -> None:
    node.add_volume()
    if is_own:
        node.resources["other"] = pb.SharedDisk(spec=pb.SharedDiskSpec(device="/dev/san/other"))
    else:
        node.reserve_elsewhere()
    await node.start()
    assert (node.is_holder, node.record_event.call_count) == (True, 0)


def test_installation_does_not_warn_of_a_disk_that_can_be_reserved(node: Node) -> None:
    assert reservations.check(DEVICE, "web", [DEVICE]) == ""


def test_volume_group_is_read_from_the_name_of_the_device(node: Node) -> None:
    (node.sysfs.root / "devices/dm-1/dm/name").write_text("my--san-data--1")
    assert sibling_volumes_command(VOLUME)[-1] == "my-san"
    assert sibling_volumes_command("253:0") == ()


async def test_keys_of_another_program_are_kept_and_do_not_keep_the_group_down(node: Node) -> None:
    node.lun.keys, node.lun.holder = (keys := {"peer": 0x7F010000, **dict.fromkeys(PATHS, 0x7F010001)}), "peer"
    await node.start()
    assert node.lun.keys == keys
    assert has_message(node.record_event.call_args.args[1], "shared_disk.reservation_other_program")


async def test_failed_mount_names_the_key_of_another_program(node: Node) -> None:
    node.lun.keys, node.lun.holder = {"peer": 0x7F010000}, "peer"
    with pytest.raises(PermanentError) as error:
        async with node.reservation.held(VOLUME, Mock()):
            raise PermanentError("fsck")
    assert has_message(str(error.value), "shared_disk.reserved_by_other", key="0x7f010000")


async def test_timeout_of_lvm_does_not_turn_the_protection_off(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node, "list_sibling_volumes", AsyncMock(side_effect=[TimeoutError(), node.listing]))
    await node.start()
    assert node.is_holder


async def test_registered_path_is_added_again_if_multipathd_has_refused(node: Node) -> None:
    await node.start()
    await node.change_path("del", "/dev/sda")
    with patch.object(node, "change_path", AsyncMock()):
        await node.reservation.check(VOLUME)
    await anyio.sleep(CHECK_SECONDS)
    await node.reservation.check(VOLUME)
    assert node.paths_in_map == ["sda", "sdb"]


def test_manifest_without_the_field_is_no_change_for_an_editor() -> None:
    applied = pb.Object(shared_disk=pb.SharedDisk(spec=pb.SharedDiskSpec(device=DEVICE)))
    stored = pb.Object(shared_disk=pb.SharedDisk(spec=pb.SharedDiskSpec(device=DEVICE, reservation=AUTO)))
    assert not list(check_editor_changes(applied, stored, Mock(), ()))


async def test_volume_that_is_added_to_a_reserved_lun_is_reported(node: Node) -> None:
    """It may be an arbiter, which the Standby could then never take."""
    await node.start()
    node.add_volume()
    await node.reservation.check(VOLUME)
    assert has_message(node.reservation.warning, "shared_disk.reservation_blocks_volume")


def test_arbiter_on_a_reserved_lun_is_refused(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """The Standby can still read such an arbiter, so no test of its contents would fail."""
    node.add_volume()
    monkeypatch.setattr(doctor_arbiter, "check_arbiter_disk", lambda slot, lifetime: Finding(GOOD, "disk", ""))
    options, members = ArbiterOptions("/dev/san/other"), [Mock(), Mock()]
    config = Mock(arbiter=parse_location(options.location), members=members, policy_ttl=TTL)
    for keys in ({}, {"peer": 0x5E2A0001}):  # fence_scsi registers every node.
        node.lun.keys, node.lun.holder = keys, next(iter(keys), "")
        prepare_arbiter(options, "cluster", members, "n1", TTL, Mock())
        assert list(doctor_arbiter.check_arbiter(config)) == [Finding(GOOD, "disk", "")]

    node.reserve_elsewhere()
    with pytest.raises(Refused) as error:
        prepare_arbiter(options, "cluster", members, "n1", TTL, Mock())
    assert has_message(str(error.value), "doctor_arbiter.reserved")
    assert Finding(BAD, doctor_arbiter.STORAGE_CHECK, str(error.value), ANY) in doctor_arbiter.check_arbiter(config)


async def test_disk_that_fails_to_mount_is_not_reported_as_running(node: Node) -> None:
    node.lun.is_supported = False
    with pytest.raises(PermanentError):
        async with node.reservation.held(VOLUME, Mock()):
            raise PermanentError("fsck")
    node.record_event.assert_not_called()


async def test_key_of_another_group_is_refused_everywhere_and_kept(node: Node) -> None:
    node.reserve_elsewhere(group="shop")
    assert SHARED_DISK.preflight is not None
    context = PreflightContext(cast(Any, SimpleNamespace(mounts=node)), (), independent=True)
    problem = await SHARED_DISK.preflight(node.resource, context)
    assert has_message(problem, "shared_disk.reserved_by_other")
    with pytest.raises(PermanentError) as at_start:
        await node.start()
    with pytest.raises(Refused) as at_installation:
        reservations.check(DEVICE, "web", [DEVICE])
    assert str(at_start.value) == str(at_installation.value) == problem
    reservations.release(DEVICE, "web")
    assert list(node.lun.keys) == ["peer"]


async def test_disabling_deleting_and_standalone_mode_each_release(node: Node) -> None:
    await node.start()
    node.resource.metadata.deleting.GetCurrentTime()
    await node.stop()
    assert node.lun.keys == {}
    node.reserve_elsewhere()
    reservations.release(DEVICE, "web")
    assert node.lun.keys == {}
    node.reserve_elsewhere()
    node.resource.spec.reservation = DISABLED
    await node.start()
    assert (node.lun.keys, node.record_event.call_count) == ({}, 0)


async def test_release_does_not_let_an_outdated_mount_write(node: Node) -> None:
    await node.start()
    node.reserve_elsewhere(EPOCH + 1)
    with pytest.raises(Refused) as error:
        reservations.release(DEVICE, "web")
    assert has_message(str(error.value), "shared_disk.release_failed")
    assert not any(map(node.lun.accepts_writes, PATHS))


def test_release_fails_only_if_a_reservation_may_remain(node: Node) -> None:
    assert reservations.release(DEVICE, "web")
    node.lun.is_supported = False
    assert reservations.release(DEVICE, "web")
    node.lun.down = set(PATHS)
    with pytest.raises(Refused):
        reservations.release(DEVICE, "web")


async def test_resource_that_the_cache_lacks_is_not_taken_for_deleted(node: Node) -> None:
    await node.start()
    node.mounted = []
    await DiskReservation(replace(node.context, get_group_resources=dict), node.resource.spec, node).finish(VOLUME)
    assert node.is_holder


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        (None, {"reservation": AUTO}),
        ({}, {}),
        ({"reservation": DISABLED}, {"reservation": DISABLED}),
        ({"reservation": AUTO}, {"reservation": AUTO}),
    ],
)
def test_only_a_new_disk_is_reserved_by_default(stored: Any, expected: Any) -> None:
    disk = pb.SharedDisk(spec=pb.SharedDiskSpec())
    KIND.complete_spec(disk, None if stored is None else pb.SharedDisk(spec=stored))
    assert disk == pb.SharedDisk(spec=expected)
