"""Tests for the file systems that are visible in a drill."""

import pytest

from hasys.features.drills.sandbox.sandbox import select_mount_points

MOUNTINFO = """\
1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 8:2 /var /var rw - ext4 /dev/sda2 rw
3 1 8:2 /opt /opt rw - ext4 /dev/sda2 rw
4 1 8:3 / /boot/efi rw - vfat /dev/sda3 rw
5 1 8:4 / /data rw - xfs /dev/sda4 rw
6 2 147:0 / /var/lib/mysql rw - ext4 /dev/drbd0 rw
"""


def test_drill_sees_the_system_but_not_the_disk_of_a_group(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.path.isdir", lambda _: True)
    assert list(select_mount_points(MOUNTINFO, ["/boot/efi", "/data"])) == ["/", "/data", "/opt", "/var"]
