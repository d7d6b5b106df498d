"""Enlarge or remove the replica of a volume on this node."""

from __future__ import annotations

import json
from pathlib import Path

from hasys.cli import systemd
from hasys.cli.volume import machine, making
from hasys.cli.volume.plan import ReplicaPlan, VolumePlan, format_size, unit_name
from hasys.disks.names import EMPTY_PREFIX_BYTES
from hasys.files import sync_directory
from hasys.model.errors import Refused


def check_can_extend(replica: ReplicaPlan, size: int) -> None:
    """Raise :class:`Refused` unless the replica's backing storage can grow to ``size`` bytes."""
    current_size = machine.size_of(replica.image or replica.disk)
    if size < current_size:
        raise Refused(f"it has {format_size(current_size)} already: a volume cannot shrink")
    if replica.image:
        machine.check_free_space(size - current_size, Path(replica.image).parent)
    elif (free := _volume_group_free_bytes(replica.disk)) is None:
        raise Refused(
            f"{replica.disk} is no logical volume: make it larger on both nodes, then type this without --size"
        )
    elif size - current_size > free:
        raise Refused(f"the volume group of {replica.disk} has {format_size(free)} left")


def extend_backing_storage(replica: ReplicaPlan, size: int) -> None:
    """Grow the image file or logical volume below DRBD to ``size`` bytes."""
    if replica.image:
        making.allocate_image(replica.image, size)
        machine.run("losetup", "--set-capacity", replica.disk)
    elif machine.size_of(replica.disk) < size:
        machine.run("lvextend", "--size", f"{size}b", replica.disk)


def _volume_group_free_bytes(disk: str) -> int | None:
    """Return the free space of the LVM volume group of ``disk``, or None if ``disk`` is not a logical volume."""
    try:
        code, output = machine.run_unchecked(
            "lvs", "--reportformat", "json", "--units", "b", "--nosuffix", "-o", "vg_free", disk
        )
        return None if code else int(json.loads(output)["report"][0]["lv"][0]["vg_free"])
    except (Refused, ValueError, LookupError):
        return None


def grow_file_system(resource: str, device: str) -> tuple[int, int]:
    """Resize the DRBD device to its backing storage, then grow the file system.

    Returns the size of the device in bytes before and after. Raises :class:`Refused`.
    """
    before, mount_point = machine.size_of(device), making.find_mount_point(device)
    if not mount_point:
        raise Refused(f"{device} is not mounted here: start its group first")
    machine.run("drbdadm", "resize", resource)
    after = machine.size_of(device)
    if machine.detect_contents(device) == "xfs":
        machine.run("xfs_growfs", mount_point, timeout=making.LONG_TIMEOUT_SECONDS)
    else:
        machine.run("resize2fs", device, timeout=making.LONG_TIMEOUT_SECONDS)
    return before, after


def remove_replica(plan: VolumePlan, node: str, *, erase: bool) -> str:
    """Remove this node's replica from DRBD, and return the path that still holds its data, or "" if erased.

    Raises ``Refused``.
    """
    replica, file = plan.replica_on(node), machine.DRBD_CONFIG_DIR / f"{plan.name}.res"
    machine.run("drbdadm", "down", plan.name)
    if systemd.is_running():
        machine.run_unchecked("systemctl", "disable", "--now", unit_name(plan.name))
        (making.SYSTEMD_UNIT_DIR / unit_name(plan.name)).unlink(missing_ok=True)
        machine.run("systemctl", "daemon-reload")
    if replica.image:
        machine.run_unchecked("losetup", "--detach", replica.disk)
    backing_path = replica.image or replica.disk
    if erase and replica.image:
        Path(backing_path).unlink(missing_ok=True)
    else:
        # mount(8) rejects type drbd
        machine.run("wipefs", "--all", *([] if erase else ["--types", "drbd"]), backing_path)
        if erase:
            with open(backing_path, "r+b") as disk:
                disk.write(bytes(EMPTY_PREFIX_BYTES))
    file.unlink()
    sync_directory(file.parent)
    return "" if erase else backing_path
