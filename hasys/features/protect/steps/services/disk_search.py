"""Find the disks of a service that other nodes may reach too, and what keeps a group from mounting them."""

import os
import re
import shutil
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from hasys.api.schema.string_formats import check_mount_point
from hasys.features.protect.steps.services import fstab
from hasys.features.protect.steps.services.path_selection import is_within
from hasys.linux.disks import device, non_process_holders, stable_names
from hasys.linux.disks.luns import luns_of
from hasys.linux.disks.process_holders import HolderCriteria, find_holders
from hasys.linux.procfs import read_value
from hasys.model import mount_table
from hasys.model.coded_messages import join_texts, msg
from hasys.model.mount_table import Mount
from hasys.model.service_protection import DataDisk, DiskView
from hasys.util import systemd
from hasys.util.files import read_or_empty

FILE_SYSTEMS = ("ext4", "xfs")
_SAN_TRANSPORT = re.compile(r"/(session\d|rport-|nvme-fabrics)")
"""Matches the sysfs directory of a disk that is attached through iSCSI, Fibre Channel or NVMe over Fabrics."""


@dataclass(frozen=True, slots=True)
class FoundDisk:
    """A mounted file system on disks that have worldwide IDs. Most local disks have one too."""

    disk: DataDisk
    identity: str
    is_on_san: bool
    obstacle: str
    """Why a group cannot mount it, as far as this node can tell."""
    other_entries: tuple[str, ...] = ()
    """The names at its top that are not the service's. A program that is idle now may use them."""


def read_mounts() -> tuple[Mount, ...]:
    return mount_table.parse_mountinfo(Path(mount_table.MOUNTINFO_PATH).read_text(errors="surrogateescape"))


def find_disks(directories: Iterable[str], pids: Collection[int], local_paths: Collection[str]) -> list[FoundDisk]:
    """Return the file systems that hold the directories of the processes ``pids``.

    ``local_paths`` must stay available on every node.
    """
    table, found, paths = read_mounts(), [], list(map(os.path.realpath, directories))
    points = {
        max((mount.point for mount in table if is_within(path, [mount.point.rstrip("/")])), key=len, default="/")
        for path in paths
    }
    points |= {mount.point for mount in table if is_within(mount.point, paths)}
    for mount in filter(None, (mount_table.mount_at(table, point) for point in sorted(points))):
        if identity := identify(mount.device):
            options = fstab.find_options(mount.point, mount.device)
            disk = DataDisk(_find_stable_name(mount.device), mount.point, mount.type, options or ())
            obstacles = _list_obstacles(disk, mount, table, pids, local_paths, is_in_fstab=options is not None)
            others = _list_other_entries(mount.point, paths)
            found.append(FoundDisk(disk, identity, _is_on_san(mount.device), next(obstacles, ""), others))
    return found


def _list_other_entries(point: str, paths: Collection[str]) -> tuple[str, ...]:
    entries = (entry for entry in sorted(Path(point).glob("*")) if entry.name != "lost+found")
    return tuple(
        entry.name
        for entry in entries
        if not is_within(str(entry), paths) and not any(is_within(path, [str(entry)]) for path in paths)
    )


def view_disk(disk: DataDisk) -> DiskView:
    """Describe a disk as a node sees it that must not be using it."""
    number = device.number_of(disk.device)
    obstacle = next(_list_node_obstacles(disk), "")
    if mounts := mount_table.mounts_under(read_mounts(), disk.mount_point):
        obstacle = _describe_other_mount(mounts[0])
    return DiskView(identify(number), bool(number) and device.is_in_use(number), obstacle)


def identify(number: str) -> str:
    """Return a text that is the same on two nodes only if their devices are on the same LUNs, or "" if there is none.

    A clone has the UUIDs of its original's file system and volumes, but another WWID. The size differs on a node that
    has not noticed that a logical volume has grown.
    """
    wwids = {device.wwid_of(layer) for layer in _list_layers(number) if not _list_lower(layer)} if number else {""}
    return "" if "" in wwids else " ".join((*sorted(wwids), str(device.size_of(number))))


def _list_obstacles(
    disk: DataDisk, mount: Mount, table: Collection[Mount], pids: Collection[int], local_paths: Collection[str],
    *, is_in_fstab: bool,
) -> Iterator[str]:  # fmt: skip
    number, point = mount.device, mount.point
    if point == "/":
        yield msg("protect_disk.root", "it is the root file system")
    yield from filter(None, [check_mount_point(point)])
    if mount.type not in FILE_SYSTEMS or not mount.writable:
        yield msg("protect_disk.file_system", "it is not a writable ext4 or XFS file system")
    if not all(map(_may_be_active_twice, _list_layers(number))):
        yield msg(
            "protect_disk.layers", "it is on RAID, an encrypted device, or a logical volume with a pool or snapshot"
        )
    if not disk.device.startswith(f"{stable_names.BY_ID}/"):
        yield msg("protect_disk.no_stable_name", "it has no name in /dev/disk/by-id that is the same on every node")
    if not is_in_fstab or mount.root != "/":
        yield msg("protect_disk.not_in_fstab", "no line of /etc/fstab mounts it there")
    others = (other for other in table if other.device == number or is_within(other.point, [point]))
    yield from (_describe_other_mount(other) for other in others if other.id != mount.id)
    for path in local_paths:
        if is_within(os.path.realpath(path), [point]):
            yield msg("protect_disk.local_path", t"it also holds {path}, which must stay on each node")
    yield from _list_node_obstacles(disk)
    yield from non_process_holders.describe_loop_devices(number, [point])
    yield from non_process_holders.describe_swap_files(number, [point])
    yield from non_process_holders.describe_nfs_exports([point])
    if users := [item for item in find_holders(HolderCriteria(devices=frozenset({number}))) if item.pid not in pids]:
        names = join_texts(", ", map(str, users[:3]))
        yield msg("protect_disk.other_users", "other programs use it: {processes}", processes=names)


def _list_node_obstacles(disk: DataDisk) -> Iterator[str]:
    if not shutil.which(program := f"fsck.{disk.fs_type}", path=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin"):
        yield msg("protect_disk.no_fsck", t"{program} is not installed")
    for file in sorted(systemd.UNIT_DIR.glob("*.mount")):
        settings = re.findall(r"^(?:What|Where) *= *(\S+)", os.fsdecode(read_or_empty(file)), re.MULTILINE)
        numbers = set(map(non_process_holders.number_of_fstab_source, settings)) - {""}
        if disk.mount_point in (path.rstrip("/") for path in settings) or device.number_of(disk.device) in numbers:
            yield msg("protect_disk.mount_unit", "systemd can mount it with {path}", path=file)


def _describe_other_mount(mount: Mount) -> str:
    return msg("protect_disk.other_mount", "{source} is mounted on {path}", source=mount.source, path=mount.point)


def _find_stable_name(number: str) -> str:
    """Prefer the UUID of a map. Its name, such as mpatha, can differ, and ``wwn-`` can lead to one of its paths."""
    link = f"{stable_names.BY_ID}/dm-uuid-{_read_map_uuid(number)}"
    return link if device.number_of(link) == number else stable_names.stable_name(device.node_path(number), number)


def _may_be_active_twice(number: str) -> bool:
    """Return whether a layer only maps blocks. Any other keeps state in memory, which is outdated on a Standby."""
    uuid, lower = _read_map_uuid(number), _list_lower(number)
    if uuid.startswith("LVM-"):
        return not any(_read_map_uuid(item).startswith("LVM-") for item in lower)
    return not lower or uuid.startswith(("mpath-", "part"))


def _is_on_san(number: str) -> bool:
    directories = (str(device.disk_directory(layer)) for layer in _list_layers(number))
    return any(lun.map_name for lun in luns_of(number)) or any(map(_SAN_TRANSPORT.search, directories))


def _list_layers(number: str) -> Iterator[str]:
    yield number
    for lower in _list_lower(number):
        yield from _list_layers(lower)


def _list_lower(number: str) -> list[str]:
    return list(filter(None, map(read_value, device.disk_directory(number).glob("slaves/*/dev"))))


def _read_map_uuid(number: str) -> str:
    return read_value(device.disk_directory(number) / "dm/uuid")
