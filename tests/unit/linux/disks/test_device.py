"""Test how block devices are identified and checked for use, on a fake ``/sys``."""

from pathlib import Path

import pytest

from hasys.linux.disks import device
from hasys.linux.disks.device import Disk
from tests.support.sysfs import FakeSysfs

LUN = "naa.600140512345678"


@pytest.fixture
def sysfs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeSysfs:
    return FakeSysfs(tmp_path, monkeypatch)


def test_lun_with_two_paths_is_in_use_when_either_path_is_claimed(sysfs: FakeSysfs) -> None:
    sysfs.add_disk("sdb", "8:16", device__wwid=LUN)
    sysfs.add_disk("sdc", "8:32", device__wwid=LUN)
    sysfs.add_disk("sdd", "8:48", device__wwid="naa.6001405999")
    sysfs.claims = {"8:48"}
    assert not device.is_in_use("8:16")
    sysfs.claims = {"8:32"}
    assert device.is_in_use("8:16")


def test_partition_alias_is_same_partition_on_other_path(sysfs: FakeSysfs) -> None:
    for name, minor in (("sdb", 16), ("sdc", 32)):
        sysfs.add_disk(name, f"8:{minor}", device__wwid=LUN)
        for part in (1, 2):
            sysfs.add_disk(f"{name}{part}", f"8:{minor + part}", parent=name, partition=str(part))
    assert device.aliases("8:17") == ("8:33",)


def test_disks_with_same_non_unique_wwid_are_not_aliases(sysfs: FakeSysfs) -> None:
    for name, number in (("sdb", "8:16"), ("sdc", "8:32")):
        sysfs.add_disk(name, number, device__wwid="t10.ATA     QEMU HARDDISK")
    assert device.aliases("8:16") == ()


def test_loop_device_is_alias_only_when_backed_by_the_disk_itself(sysfs: FakeSysfs) -> None:
    sysfs.add_disk("sdb", "8:16")
    sysfs.add_disk("loop1", "7:1", loop__backing_file="/dev/sdb")
    sysfs.add_disk("loop2", "7:2", loop__backing_file="/srv/data/in.img")
    assert device.aliases("8:16") == ("7:1",)


def test_disk_claimed_by_volume_manager_is_in_use_only_when_a_volume_is(sysfs: FakeSysfs) -> None:
    sysfs.add_disk("sdb", "8:16")
    sysfs.add_disk("dm-0", "253:0")
    sysfs.add_holder("8:16", "dm-0")
    sysfs.claims = {"8:16"}
    assert not device.is_in_use("8:16")
    sysfs.claims = {"8:16", "253:0"}
    assert device.is_in_use("8:16")


def test_disk_is_replaced_when_same_number_has_newer_diskseq(sysfs: FakeSysfs) -> None:
    sysfs.add_disk("sdb", "8:16", diskseq="9")
    assert Disk("/dev/sdb", "8:16", 5).is_replaced
    assert not Disk("/dev/sdb", "8:16", 9).is_replaced
    assert not Disk("/dev/sdb", "8:16").is_replaced
    assert device.disk_at("/dev/sdb") == Disk("/dev/sdb", "8:16", 9)
    assert Disk("/dev/sdb").current_device_number == "8:16"
