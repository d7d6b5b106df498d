"""Test how the kernel is made to reread the size of a disk, depending on the type of the disk."""

from pathlib import Path

import pytest

from hasys.linux.disks import device, rescan


def test_logical_volume_is_refreshed_after_underlying_disks_are_rescanned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, volume = tmp_path / "devices/sdb", tmp_path / "devices/dm-0"
    (disk / "device").mkdir(parents=True)
    (disk / "device/rescan").write_text("")
    (disk / "dev").write_text("8:16\n")
    (volume / "slaves").mkdir(parents=True)
    (volume / "slaves/sdb").symlink_to(disk)
    (volume / "dm").mkdir()
    (volume / "dm/uuid").write_text("LVM-x\n")
    (volume / "dm/name").write_text("vg-data\n")
    (tmp_path / "dev/block").mkdir(parents=True)
    for number, directory in (("8:16", disk), ("252:0", volume)):
        (tmp_path / "dev/block" / number).symlink_to(directory)
    commands: list[tuple[str, ...]] = []
    monkeypatch.setattr(device, "SYS", tmp_path)
    monkeypatch.setattr(rescan, "_run", lambda *argv: commands.append((*argv, (disk / "device/rescan").read_text())))
    rescan.rescan("252:0")
    assert commands == [("lvchange", "--refresh", "/dev/mapper/vg-data", "1")]
