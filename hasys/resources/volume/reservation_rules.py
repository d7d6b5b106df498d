"""Decide whether a group may reserve a disk, and define the keys with which it does.

A key has four fields of 16 bits: "hs", a hash of the group's name, the epoch, and a random number. Keys stay on the
storage, so later versions must be able to read them.
"""

import os
import zlib
from collections.abc import Collection, Sequence

from hasys.linux.disks import device as devices
from hasys.linux.disks.luns import Lun, is_only_on_luns, luns_of, name_of, volumes_on
from hasys.linux.disks.reservation import Reply
from hasys.linux.virtual_platform import find_hypervisor
from hasys.model.coded_messages import msg, program_output

_PREFIX = 0x6873
_FIELD = 1 << 16


def create_key(group: str, epoch: int, taken: Collection[int]) -> int:
    """Return a key for one acquisition, which differs from those that are ``taken``."""
    base, start = (owner_of(group) << 32) | (epoch % _FIELD << 16), int.from_bytes(os.urandom(2), "big")
    return next(key for step in range(_FIELD) if (key := base | (start + step) % _FIELD) not in taken)


def is_key_of(group: str, key: int) -> bool:
    return key >> 32 == owner_of(group)


def is_hasys_key(key: int) -> bool:
    return key >> 48 == _PREFIX


def is_older(key: int, epoch: int) -> bool:
    """Return whether the key is from an earlier epoch. The field wraps around."""
    return ((key >> 16) - epoch) % _FIELD >= _FIELD // 2


def owner_of(group: str) -> int:
    """Return the upper half of the group's keys."""
    return (_PREFIX << 16) | zlib.crc32(group.encode()) % _FIELD


def online_nodes(lun: Lun) -> list[str]:
    """Return the device nodes of the paths that the kernel would send a command through."""
    return [devices.node_path(path.number) for path in lun.paths if path.is_online]


def describe_foreign_key(device: str, group: str, lun: Lun, state: Reply) -> str:
    """Return why the group must leave this LUN alone, or "". Keys that are all another program's are an obstacle."""
    return "" if _belongs_to_other_program(state) else describe_key(device, group, lun, state)


def describe_key(device: str, group: str, lun: Lun, state: Reply) -> str:
    """Name a key that is not the group's, with the ways to remove it, or return ""."""
    foreign = [key for key in state.get("keys", ()) if not is_key_of(group, key)]
    if not foreign:
        return ""
    node = devices.node_path(min(lun.paths, key=lambda path: not path.is_online).number)
    return msg(
        "shared_disk.reserved_by_other",
        "{device} has the reservation key {key} of another group or program; give each group its own LUN, or set "
        "spec.reservation to Disabled in the other group and restart it; if that owner is gone, run '{command}'",
        device=device,
        key=f"{foreign[0]:#x}",
        command=f"sg_persist -o -I -S 1 {node} && sg_persist -o -C -K 1 {node}",
    )


def _belongs_to_other_program(state: Reply) -> bool:
    keys = state.get("keys", ())
    return bool(keys) and not any(map(is_hasys_key, keys))


def find_obstacle(number: str, own_numbers: Collection[str], states: Sequence[Reply]) -> str:
    """Return why a device cannot be reserved, or "". ``own_numbers`` are the other shared disks of its group."""
    luns = luns_of(number)
    if not is_only_on_luns(number) or any(state.get("is_unsupported") for state in states):
        return msg("shared_disk.reservation_unsupported", "it does not support SCSI-3 persistent reservations")
    if any(map(_belongs_to_other_program, states)):
        return msg("shared_disk.reservation_other_program", "another program, such as fence_scsi, has keys on its LUN")
    if any(lun.is_mirrored for lun in luns):
        return msg("shared_disk.reservation_raid", "it is a RAID, which writes even while it is not mounted")
    if other := find_other_volume(luns, {number, *own_numbers}):
        return msg(
            "shared_disk.reservation_lun_shared", t"{other} is on the same LUN, but is not a shared disk of this group"
        )
    return ""


def find_lvm_obstacle(listing: str | None) -> str:
    """Return why a device cannot be reserved, or "", given the list of its volume group if it has one."""
    if listing is None:
        return ""
    paths = [line for line in map(str.strip, listing.splitlines()) if line.startswith("/dev/") and " " not in line]
    if not paths:
        return msg("shared_disk.reservation_unlisted", "'lvs --readonly' does not list its volume group")
    inactive = next((path for path in paths if not devices.number_of(path)), "")
    return inactive and msg(
        "shared_disk.reservation_inactive_volume",
        "{other} is in the same volume group, and another server may use it",
        other=inactive,
    )


def find_other_volume(luns: Collection[Lun], own_numbers: Collection[str]) -> str:
    """Return the name of a volume on these LUNs that is not among the group's disks, or ""."""
    others = {volume for lun in luns for volume in volumes_on(lun)}.difference(own_numbers)
    return name_of(min(others)) if others else ""


def describe_failure(device: str, error: str) -> str:
    return msg(
        "shared_disk.reservation_failed",
        "cannot reserve {device}: {error}; check the storage, or set spec.reservation to Disabled",
        device=device,
        error=program_output(error),
    )


def describe_risk(device: str, obstacle: str) -> str:
    """Return what follows from the lack of a reservation."""
    if find_hypervisor():
        return msg(
            "shared_disk.not_reserved_in_guest",
            "hasys cannot reserve {device}, because {reason}; a paused virtual machine could destroy the file system, "
            "so a failover needs a fence agent, or waits for 'hasys recover'; to accept the risk instead, set "
            "spec.reservation to Disabled",
            device=device,
            reason=obstacle,
        )
    return msg(
        "shared_disk.not_reserved",
        "hasys cannot reserve {device}, because {reason}; a server that is paused past a failover can damage the file "
        "system when it resumes, so power such a server off instead, or use a fence agent; to accept this without a "
        "warning, set spec.reservation to Disabled",
        device=device,
        reason=obstacle,
    )
