"""Enlarge or remove the replica of a volume on this node."""

import json
from pathlib import Path

from hasys.linux.disks.stable_names import EMPTY_PREFIX_BYTES
from hasys.model.coded_messages import msg
from hasys.model.drbd_volume_config import ReplicaPlan, VolumePlan, format_size, unit_name
from hasys.model.errors import Refused
from hasys.node.volumes import host_drbd_inspection as volumes_host
from hasys.node.volumes import provisioning
from hasys.util import systemd
from hasys.util.commands import UNTIL_STALLED
from hasys.util.files import sync_directory


def check_can_extend(replica: ReplicaPlan, size: int) -> None:
    """Raise :class:`Refused` unless the replica's backing storage can grow to ``size`` bytes."""
    current_size = volumes_host.size_of(replica.image or replica.disk)
    if size < current_size:
        raise Refused(
            msg(
                "volume_step.cannot_shrink",
                "the volume is already {size} and cannot shrink",
                size=format_size(current_size),
            )
        )
    if replica.image:
        volumes_host.check_free_space(size - current_size, Path(replica.image).parent)
    elif (free := _volume_group_free_bytes(replica.disk)) is None:
        raise Refused(
            msg(
                "volume_step.not_logical_volume",
                "{disk} is not a logical volume; enlarge it on both nodes, then run this command without --size",
                disk=replica.disk,
            )
        )
    elif size - current_size > free:
        raise Refused(
            msg(
                "volume_step.volume_group_full",
                "the volume group of {disk} has only {free} free",
                disk=replica.disk,
                free=format_size(free),
            )
        )


def extend_backing_storage(replica: ReplicaPlan, size: int) -> None:
    """Grow the image file or logical volume below DRBD to ``size`` bytes."""
    if replica.image:
        provisioning.allocate_image(replica.image, size)
        volumes_host.run("losetup", "--set-capacity", replica.disk)
    elif volumes_host.size_of(replica.disk) < size:
        volumes_host.run("lvextend", "--size", f"{size}b", replica.disk)


def _volume_group_free_bytes(disk: str) -> int | None:
    """Return the free space of the LVM volume group of ``disk``, or None if ``disk`` is not a logical volume."""
    try:
        code, output = volumes_host.run_unchecked(
            "lvs", "--reportformat", "json", "--units", "b", "--nosuffix", "-o", "vg_free", disk
        )
        return None if code else int(json.loads(output)["report"][0]["lv"][0]["vg_free"])
    except Refused, ValueError, LookupError:
        return None


def grow_file_system(resource: str, device: str) -> tuple[int, int]:
    """Resize the DRBD device to its backing storage, then grow the file system.

    Returns the size of the device in bytes before and after. Raises :class:`Refused`.
    """
    before, mount_point = volumes_host.size_of(device), provisioning.find_mount_point(device)
    if not mount_point:
        raise Refused(msg("volume_step.not_mounted", t"{device} is not mounted on this node; start its group first"))
    volumes_host.run("drbdadm", "resize", resource, timeout=UNTIL_STALLED)
    after = volumes_host.size_of(device)
    if volumes_host.detect_contents(device) == "xfs":
        volumes_host.run("xfs_growfs", mount_point, timeout=UNTIL_STALLED)
    else:
        volumes_host.run("resize2fs", device, timeout=UNTIL_STALLED)
    return before, after


def remove_replica(plan: VolumePlan, node: str, *, erase: bool) -> str:
    """Remove this node's replica from DRBD, and return the path that still holds its data, or "" if erased.

    Raises ``Refused``.
    """
    replica, file = plan.replica_on(node), volumes_host.DRBD_CONFIG_DIR / f"{plan.name}.res"
    volumes_host.run("drbdadm", "down", plan.name)
    if systemd.is_running():
        systemd.control("disable", "--now", unit_name(plan.name), check=False)
        (systemd.UNIT_DIR / unit_name(plan.name)).unlink(missing_ok=True)
        systemd.control("daemon-reload")
    if replica.image:
        volumes_host.run_unchecked("losetup", "--detach", replica.disk)
    backing_path = replica.image or replica.disk
    if erase and replica.image:
        Path(backing_path).unlink(missing_ok=True)
    else:
        # mount(8) rejects type drbd
        volumes_host.run("wipefs", "--all", *([] if erase else ["--types", "drbd"]), backing_path)
        if erase:
            with open(backing_path, "r+b") as disk:
                disk.write(bytes(EMPTY_PREFIX_BYTES))
    file.unlink()
    sync_directory(file.parent)
    return "" if erase else backing_path
