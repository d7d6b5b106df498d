"""A fake ``/sys`` with block devices."""

from pathlib import Path

import pytest

from hasys.linux.disks import device


class FakeSysfs:
    """Block devices as directories of ``/sys``. ``claims`` holds the device numbers that open(2) finds busy."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root = root
        self.claims: set[str] = set()
        for directory in ("block", "dev/block", "devices"):
            (root / directory).mkdir(parents=True)
        monkeypatch.setattr(device, "SYS", root)
        monkeypatch.setattr(device, "is_claimed", lambda number, path="": number in self.claims)
        monkeypatch.setattr(device, "number_of", lambda path: {"/dev/sdb": "8:16"}.get(path, ""))

    def add_disk(self, name: str, number: str, *, parent: str = "", **files: str) -> None:
        """Add a block device. For a partition, ``parent`` is the name of its disk."""
        directory = self.root / "devices" / parent / name
        for file, text in {"dev": number, **files}.items():
            path = directory / file.replace("__", "/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text + "\n")
        (self.root / "dev/block" / number).symlink_to(directory)
        if not parent:
            (self.root / "block" / name).symlink_to(directory)

    def add_holder(self, lower: str, upper: str) -> None:
        """Record that the device named ``upper`` is stacked on the device with the number ``lower``."""
        holders = self.root / "dev/block" / lower / "holders"
        holders.mkdir(exist_ok=True)
        (holders / upper).symlink_to(self.root / "block" / upper)
