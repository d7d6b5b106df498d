"""Find the LUNs below a block device and the paths to them. This reads only sysfs, so it never waits for a disk."""

import re
from collections.abc import Iterator

from hasys.linux.disks import device
from hasys.linux.procfs import read_value
from hasys.model.value_class import value_class

_OFFLINE_STATES = frozenset({"blocked", "created-blocked", "offline", "transport-offline", "cancel", "deleted"})
"""The states of a SCSI device in which the kernel sends it no command."""
_MIRROR_LEG_MARKS = ("_rimage_", "_rmeta_", "_mimage_")
"""The parts of the names that LVM gives to the legs of a RAID or mirrored volume."""
_VOLUME_GROUP = re.compile(r"((?:[^-]|--)++)-")
"""The first part of the name of a logical volume, in which LVM doubles each hyphen."""


@value_class
class LunPath:
    """One path to a LUN: a SCSI disk, or a member of a multipath map."""

    name: str
    """The kernel's name, such as ``sdb``."""
    number: str
    is_online: bool


@value_class
class Lun:
    """A disk of the storage, with the paths through which the block device reaches it."""

    paths: tuple[LunPath, ...]
    map_name: str = ""
    """The name of the multipath map, or "" if the only path is used directly."""
    is_mirrored: bool = False
    """Whether the LUN is part of a RAID on this machine, so that the device may work without it."""


def luns_of(number: str) -> tuple[Lun, ...]:
    """Return the LUNs that hold the data of a device, through partitions, LVM, RAID and multipath.

    Disks without paths, such as loop devices and virtio disks, are left out. So is the backing disk of DRBD, which
    handles the loss of that disk itself.
    """
    return tuple(dict.fromkeys(_find_luns(number, is_mirrored=False))) if number else ()


def is_only_on_luns(number: str) -> bool:
    """Return whether all data of a device is on the LUNs that :func:`luns_of` finds."""
    if not luns_of(number):
        return False
    directory = device.disk_directory(number)
    lower = filter(None, map(read_value, directory.glob("slaves/*/dev")))
    return read_value(directory / "dm/uuid").startswith("mpath-") or all(map(is_only_on_luns, lower))


def volumes_on(lun: Lun) -> set[str]:
    """Return the numbers of the topmost devices on a LUN: active logical volumes, partitions, or the LUN itself."""
    whole_disks = (read_value(device.disk_directory(path.number) / "dev") for path in lun.paths)
    return {volume for number in whole_disks for volume in _find_volumes(number)}


def paths_outside_map(lun: Lun) -> tuple[LunPath, ...]:
    """Return the paths to a LUN that this machine has, but that its multipath map lacks."""
    if not lun.map_name or not lun.paths:
        return ()
    numbers = set(device.aliases(lun.paths[0].number)) - {path.number for path in lun.paths}
    disks = (number for number in sorted(numbers) if (device.disk_directory(number) / "device/scsi_disk").exists())
    return tuple(map(_path_of, disks))


def sibling_volumes_command(number: str) -> tuple[str, ...]:
    """Return the command that lists the volumes in the volume group of a device, or () if it is no logical volume."""
    directory = device.disk_directory(number)
    match = _VOLUME_GROUP.match(read_value(directory / "dm/name"))
    if not match or not read_value(directory / "dm/uuid").startswith("LVM-"):
        return ()
    return "lvs", "--readonly", "--noheadings", "-o", "lv_dm_path", "--", match[1].replace("--", "-")


def name_of(number: str) -> str:
    """Return the path by which an administrator knows a device."""
    name = read_value(device.SYS / "dev/block" / number / "dm/name")
    return f"{device.DEV}/mapper/{name}" if name else device.node_path(number)


def _find_volumes(number: str) -> Iterator[str]:
    partitions = (file.with_name("dev") for file in (device.SYS / "dev/block" / number).glob("*/partition"))
    upper = device.holders(number) or tuple(filter(None, map(read_value, partitions)))
    if not upper:
        yield number
    for each in upper:
        yield from _find_volumes(each)


def _find_luns(number: str, *, is_mirrored: bool) -> Iterator[Lun]:
    directory = device.disk_directory(number)
    lower = sorted(filter(None, map(read_value, directory.glob("slaves/*/dev"))))
    name = read_value(directory / "dm/name")
    if read_value(directory / "dm/uuid").startswith("mpath-"):
        yield Lun(tuple(map(_path_of, lower)), name, is_mirrored)
    elif (directory / "device/scsi_disk").exists():
        yield Lun((_path_of(number),), is_mirrored=is_mirrored)
    elif (directory / "dm").exists() or (directory / "md").exists():
        is_raid = read_value(directory / "md/level") not in ("", "raid0", "linear")
        is_leg = any(mark in name for mark in _MIRROR_LEG_MARKS)
        for member in lower:
            yield from _find_luns(member, is_mirrored=is_mirrored or is_raid or is_leg)


def _path_of(number: str) -> LunPath:
    directory = device.disk_directory(number)
    is_online = read_value(directory / "device/state") not in _OFFLINE_STATES
    return LunPath(directory.name, read_value(directory / "dev"), is_online)
