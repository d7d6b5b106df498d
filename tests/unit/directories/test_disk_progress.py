"""Test which statistics of block devices count as progress."""

from pathlib import Path

import pytest

from hasys.directories.fuse import mount
from hasys.directories.storage import disk_progress
from hasys.directories.storage.disk_progress import DiskProgress
from hasys.model.mount_table import Mount

IDLE, BUSY, STALLED, LIGHT = (0, 0, 0), (40, 8, 9000), (0, 8, 9000), (3, 0, 60)
"""The completed writes, the requests in flight and the milliseconds of queue time in one second."""
MOUNTS = (
    Mount("8:1", "/", "/dev/sda1", True),
    Mount("8:17", "/srv", "/dev/sdb1", True),
    Mount("0:60", "/srv/shop", "hasys:shop", True, type="fuse.hasys"),
    Mount("0:61", "/pool", "/dev/null", True, type="btrfs"),
    Mount("9:0", "/raid", "/dev/md0", True),
    Mount("0:62", "/tank", "tank", True, type="zfs"),
)


@pytest.mark.parametrize(
    ("paths", "loads", "expected"),
    [
        (["/srv/shop"], {"8:17": BUSY}, True),
        (["/srv/shop"], {"8:17": STALLED}, False),
        (["/srv/shop"], {"8:17": LIGHT}, False),
        (["/srv/shop"], {"8:17": IDLE, "8:1": BUSY}, False),
        (["/srv/shop", "/var/www"], {"8:17": IDLE, "8:1": BUSY}, True),
        (["/srv/shop", "/var/www"], {"8:17": STALLED, "8:1": BUSY}, False),
        (["/pool/shop"], {"1:3": BUSY}, True),
        (["/raid/shop"], {"9:0": LIGHT, "8:33": BUSY}, True),
        (["/tank/shop"], {"8:1": BUSY}, False),
    ],
)
def test_progress_needs_a_busy_disk_and_no_stalled_one(monkeypatch, tmp_path: Path, paths, loads, expected) -> None:
    monkeypatch.setattr(mount, "mount_table", lambda: MOUNTS)
    monkeypatch.setattr(disk_progress, "_BLOCK_DEVICES", tmp_path)
    (tmp_path / "9:0/slaves/sdc1").mkdir(parents=True)
    (tmp_path / "9:0/slaves/sdc1/dev").write_text("8:33\n")
    (tmp_path / "9:0/md").mkdir()
    progress, results = DiskProgress(paths), []
    for second in (1, 2):
        for device, (writes, in_flight, queue_time) in loads.items():
            (tmp_path / device).mkdir(exist_ok=True)
            line = f"0 0 0 0 {second * writes} 0 0 0 {in_flight} 0 {second * queue_time}\n"
            (tmp_path / device / "stat").write_text(line)
        results += [progress.has_advanced(second), progress.has_advanced(second + 0.1)]
    assert results == [False, False, expected, False]
