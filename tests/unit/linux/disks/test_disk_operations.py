"""Test when a disk counts as in use, including when its device cannot be queried."""

import errno
from collections.abc import Iterator

import pytest

from hasys.linux.disks import device, disk_operations
from hasys.linux.disks.device import Disk
from hasys.linux.disks.disk_operations import LinuxDiskOperations
from hasys.model.mount_table import Mount, parse_mountinfo

DISK = Disk("/dev/sdb", "8:9999", 5)
MOUNTED = parse_mountinfo("22 1 254:0 / / rw - ext4 /dev/vda rw\n30 22 8:9999 / /srv/data rw - ext4 /dev/sdb rw\n")


@pytest.fixture
def mount_tables(monkeypatch: pytest.MonkeyPatch) -> list[tuple[Mount, ...]]:
    """Fake the mount namespaces and return the list of their mount tables."""
    by_namespace: list[tuple[Mount, ...]] = [()]

    def fake_namespaces(_: LinuxDiskOperations) -> Iterator[tuple[str, object]]:
        for number, table in enumerate(by_namespace):
            yield f"mnt:[{number}]", lambda table=table: table

    monkeypatch.setattr(LinuxDiskOperations, "_enter_each_namespace", fake_namespaces)
    return by_namespace


def failing_with(code: int) -> object:
    def check(_: str) -> bool:
        raise OSError(code, "")

    return check


def test_vanished_device_is_in_use_while_mounted_in_any_namespace(
    mount_tables: list[tuple[Mount, ...]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(device, "is_in_use", failing_with(errno.ENXIO))
    assert not LinuxDiskOperations(DISK, "/srv/data").is_in_use()
    mount_tables.append(MOUNTED)
    assert LinuxDiskOperations(DISK, "/srv/data").is_in_use()


def test_device_is_in_use_when_check_is_not_permitted(
    mount_tables: list[tuple[Mount, ...]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(device, "is_in_use", failing_with(errno.EPERM))
    assert LinuxDiskOperations(DISK, "/srv/data").is_in_use()


def test_new_disk_with_same_device_number_is_not_touched(
    mount_tables: list[tuple[Mount, ...]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(device, "is_in_use", lambda _: True)
    monkeypatch.setattr(device, "disk_sequence_number", lambda _: 6)
    monkeypatch.setattr(disk_operations.mount_namespaces, "unmount", lambda _: pytest.fail("it is not ours"))
    mount_tables[0] = parse_mountinfo(
        "22 1 254:0 / / rw - ext4 /dev/vda rw\n30 22 8:9999 / /backup rw - ext4 /dev/sdb rw\n"
    )
    operations = LinuxDiskOperations(DISK, "/srv/data")
    operations.unmount()
    assert not operations.is_in_use()
