"""A node with a disk on a SAN, on a fake ``/sys``."""

from pathlib import Path

import anyio

from hasys.linux.disks.device import Disk
from hasys.model.mount_table import Mount
from hasys.resources.volume.mounts import MountManager
from tests.support.sysfs import FakeSysfs

DEVICE, VOLUME = "/dev/san/data", "253:1"


class FakeSan(MountManager):
    """A node with a logical volume on a multipath map of two paths. I/O waits while the map queues without a path."""

    def __init__(self, sysfs: FakeSysfs) -> None:
        super().__init__()
        self.sysfs = sysfs
        self.failed_paths: set[str] = set()
        self.is_queueing = True
        self.mounted = [Mount(VOLUME, "/srv/data", DEVICE, True)]
        for name, number in (("sda", "8:0"), ("sdb", "8:16"), ("sdc", "8:32")):
            sysfs.add_disk(name, number, device__state="running", device__scsi_disk="")
        self.stack("dm-0", "253:0", "sda", "sdb", dm__uuid="mpath-3600", dm__name="mpatha")
        self.stack("dm-1", VOLUME, "dm-0", dm__uuid="LVM-1", dm__name="san-data")

    def stack(self, name: str, number: str, *lower: str, **files: str) -> None:
        self.sysfs.add_disk(name, number, **files)
        slaves = self.sysfs.root / "devices" / name / "slaves"
        slaves.mkdir()
        for member in lower:
            (slaves / Path(member).name).symlink_to(self.sysfs.root / "devices" / member)

    def cut_all_paths(self) -> None:
        self.failed_paths = {"8:0", "8:16"}

    def table(self) -> tuple[Mount, ...]:
        return tuple(self.mounted)

    def disk(self, device: str) -> Disk:
        return Disk(device, VOLUME)

    async def is_in_use(self, disk: Disk) -> bool:
        return bool(self.mounted)

    def unmount_blockers(self, disk: Disk, point: str) -> list[str]:
        return []

    mounted_by_others = unmount_blockers

    async def wait_for_io(self) -> None:
        while len(self.failed_paths) == 2 and self.is_queueing:  # noqa: ASYNC110
            await anyio.sleep(0.1)

    async def _run(self, argv: tuple[str, ...], timeout: float = 0) -> tuple[int | None, str]:
        if argv[0] == "umount":
            await self.wait_for_io()
            self.mounted = []
        elif argv[0] == "multipathd":
            assert argv[2:] == ("map", "mpatha")
            self.is_queueing = {"restorequeueing": True, "disablequeueing": False}[argv[1]]
        elif argv[0] == "dmsetup":
            paths = " ".join(f"{path} {'F' if path in self.failed_paths else 'A'} 1 0 1" for path in ("8:0", "8:16"))
            return 0, f"0 819200 multipath 2 0 1 0 1 1 E 0 2 2 {paths} \n"
        return 0, "ok\n"
