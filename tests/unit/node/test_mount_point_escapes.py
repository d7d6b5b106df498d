"""Tests that mount points are returned without the kernel's octal escapes."""

from pathlib import Path

import pytest

from hasys.linux.disks import device
from hasys.node.volumes.provisioning import find_mount_point


def test_volume_mount_point_with_a_space_is_decoded(monkeypatch: pytest.MonkeyPatch) -> None:
    table = "30 22 147:0 / /srv/my\\040data rw - ext4 /dev/drbd0 rw\n31 22 147:0 /a /mnt rw - ext4 /dev/drbd0 rw\n"
    with monkeypatch.context() as patch:
        patch.setattr(device, "number_of", lambda path: "147:0" if path == "/dev/drbd0" else "")
        patch.setattr(Path, "read_text", lambda *args, **kwargs: table)
        points = find_mount_point("/dev/drbd0"), find_mount_point("/dev/drbd1")
    assert points == ("/srv/my data", "")
