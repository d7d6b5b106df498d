"""Recognize a file system on LVM on multipath in a copy of sysfs, and name what keeps a group from mounting it."""

from dataclasses import replace
from pathlib import Path

import pytest

from hasys.features.protect.steps.services import disk_search, fstab
from hasys.linux.disks import device, non_process_holders
from hasys.linux.disks.process_holders import HolderProcess
from hasys.model.mount_table import Mount
from hasys.model.service_protection import DataDisk
from hasys.util import systemd
from tests.support.messages import has_message

VOLUME, MAP, PATHS, SERVICE_PID = "253:1", "253:0", ("8:16", "8:32"), 100
DISK = DataDisk("/dev/disk/by-id/dm-uuid-LVM-abc", "/srv/san", "xfs", ("_netdev",))
ROOT = Mount("0:1", "/", "root", True, id=1)
SAN = Mount(VOLUME, "/srv/san", "/dev/mapper/san-db", True, id=2, parent=1, type="xfs")


class Node:
    """A node that has the disk mounted."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root, self.mounts, self.pids = root, [ROOT, SAN], [SERVICE_PID]
        monkeypatch.setattr(device, "SYS", root)
        monkeypatch.setattr(device, "number_of", lambda path: VOLUME if path == DISK.device else "")
        monkeypatch.setattr(device, "is_in_use", lambda number: SAN in self.mounts)
        monkeypatch.setattr(systemd, "UNIT_DIR", root)
        monkeypatch.setattr(non_process_holders, "BLOCK", root)
        monkeypatch.setattr(fstab, "find_options", lambda point, number: DISK.options if point == SAN.point else None)
        monkeypatch.setattr("shutil.which", lambda name, path: name)
        monkeypatch.setattr(disk_search, "read_mounts", lambda: tuple(self.mounts))
        monkeypatch.setattr(disk_search, "find_holders", lambda _: [HolderProcess(pid, 0, "sh") for pid in self.pids])
        self.write(VOLUME, {"dm/uuid": "LVM-abc", "size": "8", "slaves/a/dev": MAP})
        self.write(MAP, {"dm/uuid": "mpath-36", "dm/name": "mpatha"} | {f"slaves/{n}/dev": n for n in PATHS})
        self.set_wwid("naa.6001")

    def write(self, number: str, files: dict[str, str]) -> None:
        for name, text in files.items():
            file = self.root / "dev/block" / number / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)

    def set_wwid(self, wwid: str) -> None:
        for number in PATHS:
            self.write(number, {"device/wwid": wwid, "dev": number})

    def find(self, directory: str = "/srv/san/db", *local_paths: str) -> list[disk_search.FoundDisk]:
        return disk_search.find_disks([directory], [SERVICE_PID], local_paths)


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    return Node(tmp_path, monkeypatch)


def test_directory_on_the_disk_leads_to_its_stable_name(node: Node) -> None:
    assert node.find() == [disk_search.FoundDisk(DISK, "naa.6001 4096", True, "")]
    assert node.find("/srv/sandbox") == []


def test_disk_below_the_directory_is_found(node: Node) -> None:
    assert [found.disk for found in node.find("/srv")] == [DISK]


def test_contents_that_are_not_the_services_are_named(node: Node, tmp_path: Path) -> None:
    for name in ("db/data", "wiki", "lost+found"):
        (tmp_path / "san" / name).mkdir(parents=True)
    node.mounts = [ROOT, replace(SAN, point=f"{tmp_path}/san")]
    assert node.find(f"{tmp_path}/san/db/data")[0].other_entries == ("wiki",)


@pytest.mark.parametrize("wwid", ["naa.6002", "t10.ATA QEMU HARDDISK"])
def test_clone_with_the_same_name_has_another_identity(node: Node, wwid: str) -> None:
    (found,) = node.find()
    assert disk_search.view_disk(DISK).identity == found.identity
    node.set_wwid(wwid)
    assert disk_search.view_disk(DISK).identity != found.identity


def test_volume_that_is_partly_on_a_disk_without_a_wwid_is_not_shared(node: Node) -> None:
    node.write(VOLUME, {"slaves/b/dev": "254:0"})
    assert node.find() == []


@pytest.mark.parametrize(
    ("mounts", "code"),
    [
        ([replace(SAN, point="/")], "root"),
        ([ROOT, replace(SAN, type="btrfs")], "file_system"),
        ([ROOT, replace(SAN, writable=False)], "file_system"),
        ([ROOT, replace(SAN, root="/db")], "not_in_fstab"),
        ([ROOT, replace(SAN, point="/srv/san/db")], "not_in_fstab"),
        ([ROOT, SAN, replace(SAN, point="/mnt", id=3)], "other_mount"),
        ([ROOT, SAN, Mount("0:2", "/srv/san/db/tmp", "tmpfs", True, id=3, parent=2)], "other_mount"),
    ],
)
def test_unsuitable_mount(node: Node, mounts: list[Mount], code: str) -> None:
    node.mounts = mounts
    assert has_message(node.find()[0].obstacle, f"protect_disk.{code}")


@pytest.mark.parametrize(("number", "uuid"), [(VOLUME, "CRYPT-LUKS2-abc"), (MAP, "LVM-abc-tpool"), (MAP, "")])
def test_layer_with_state_in_memory(node: Node, number: str, uuid: str) -> None:
    node.write(number, {"dm/uuid": uuid})
    assert has_message(node.find()[0].obstacle, "protect_disk.layers")


def test_other_uses_of_the_file_system(node: Node) -> None:
    assert has_message(node.find("/srv/san/db", "/srv/san/logs")[0].obstacle, "protect_disk.local_path")
    node.pids.append(200)
    assert has_message(node.find()[0].obstacle, "protect_disk.other_users")


def test_standby_must_have_nothing_that_mounts_there(node: Node) -> None:
    node.mounts = [ROOT, replace(SAN, device="8:1")]
    assert has_message(disk_search.view_disk(DISK).obstacle, "protect_disk.other_mount")
    node.mounts = [ROOT]
    assert not disk_search.view_disk(DISK).obstacle
    (node.root / "srv-san.mount").write_text("[Mount]\nWhere=/srv/san\n")
    assert has_message(disk_search.view_disk(DISK).obstacle, "protect_disk.mount_unit")
