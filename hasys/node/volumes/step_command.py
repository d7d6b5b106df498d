"""``hasys node volume STEP``: run one step on this node on behalf of a command that manages both nodes.

A step receives its arguments as a JSON object and prints its reply as one line of JSON. The names of the step functions
and of their parameters are therefore part of the protocol between nodes.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeAlias

from hasys.linux.disks.device import number_of
from hasys.linux.disks.stable_names import stable_name
from hasys.linux.drbd import VolumeDown
from hasys.model import drbd_volume_config
from hasys.model.coded_messages import msg
from hasys.model.drbd_status import Volume
from hasys.model.drbd_volume_config import IMAGE_DIR
from hasys.model.errors import Refused
from hasys.node.config_discovery import load_local_config
from hasys.node.volumes import data_import, provisioning, resize_remove
from hasys.node.volumes import host_drbd_inspection as volumes_host
from hasys.node.volumes import repair as volumes_repair
from hasys.util.install_hints import install_command
from hasys.util.quarantine import Origin, Quarantine

Reply: TypeAlias = dict[str, Any]


def check(name: str, disk: str, size: int, fs: str) -> Reply:
    """Check that this node can hold a replica, and report its DRBD version and the minors and ports in use.

    Nothing is changed, except that the DRBD kernel module is loaded.
    """
    if not shutil.which(provisioning.MKFS_COMMANDS[fs][0]):
        package = "xfsprogs" if fs == "xfs" else "e2fsprogs"
        raise Refused(
            msg(
                "volume_step.mkfs_missing",
                "{program} is not installed: {command}",
                program=provisioning.MKFS_COMMANDS[fs][0],
                command=install_command(package),
            )
        )
    version = volumes_host.drbd_version()
    existing = volumes_host.read_plan(name)
    minors, ports = volumes_host.minors_and_ports_in_use()
    reply: Reply = {"host": os.uname().nodename, "drbd": version, "minors": minors, "ports": ports}
    if existing is not None:
        disk_field = {"disk": stable_name(disk, number_of(disk))} if disk else {}  # the name that the plan uses
        return {**reply, **disk_field, "plan": existing.to_json()}
    if disk:
        reply["disk"], reply["size"] = volumes_host.check_disk_empty_and_unused(disk)
    else:
        provisioning.check_new_image(str(IMAGE_DIR / f"{name}.img"), size)
    return reply


def make(text: str, node: str) -> Reply:
    """Provision this node's replica. ``text`` is the plan as JSON."""
    provisioning.provision_replica(drbd_volume_config.from_json(text), node)
    return {}


def first(text: str) -> Reply:
    """Make this node's replica the authoritative one and create the file system. ``text`` is the plan as JSON."""
    provisioning.initialize_first_replica(drbd_volume_config.from_json(text))
    return {}


def used(folder: str) -> Reply:
    """Report the disk usage of a directory."""
    return {"bytes": data_import.disk_usage(folder)}


def fill(text: str, folder: str) -> Reply:
    """Copy a directory onto the new volume. ``text`` is the plan as JSON."""
    return {"filled": data_import.import_directory(drbd_volume_config.from_json(text), folder)}


def state(resource: str, device: str) -> Reply:
    """Report the state of the volume as DRBD sees it on this node."""
    try:
        volume = volumes_host.read_status(resource, device)
    except VolumeDown as e:
        return {"down": str(e)}
    return serialize_volume(volume)


def serialize_volume(volume: Volume) -> Reply:
    """Return the state of a volume as a reply. Amounts are in KiB."""
    peers = [
        {
            "name": p.name,
            "state": p.state,
            "role": p.role,
            "disk": p.disk,
            "behind": p.out_of_sync,
            "left": p.seconds_left,
        }
        for p in volume.replicas
    ]
    return {"role": volume.role, "disk": volume.disk, "size": volume.size, "peers": peers}


def connect(resource: str, device: str, tries: int, every: float) -> Reply:
    """Reconnect to the peer, and report the reason if DRBD gives up again."""
    return {"why": volumes_repair.connect(resource, device, tries, every)}


def let_go(resource: str, device: str) -> Reply:
    """Disconnect and demote the victim of a split brain."""
    volumes_repair.isolate_split_brain_victim(resource, device)
    return {}


def set_aside(resource: str, device: str, folder: str, offset: int) -> Reply:
    """Copy the next part of the victim's data to a backup image."""
    done, size, image = volumes_repair.back_up_replica(
        resource, device, folder, offset, provisioning.LONG_TIMEOUT_SECONDS
    )
    return {"done": done, "size": size, "image": image}


def quarantine(group: str, name: str, device: str, image: str) -> Reply:
    """List the image of a split-brain victim in this node's quarantine."""
    origin = Origin(
        "ReplicatedVolume",
        group,
        name,
        device,
        msg("volume_step.split_brain_victim", "this replica was discarded to resolve a split brain"),
    )
    return {"id": Quarantine(load_local_config().quarantine_index_dir).register(origin, Path(image)).id}


def discard(resource: str) -> Reply:
    """Reconnect and overwrite this replica with the peer's data."""
    volumes_repair.discard_changes(resource)
    return {}


def verify(resource: str, device: str) -> Reply:
    """Start or follow an online comparison of both replicas."""
    return serialize_volume(volumes_repair.verify(resource, device, provisioning.LONG_TIMEOUT_SECONDS))


def renew(resource: str, device: str) -> Reply:
    """Resync the blocks that the comparison found to differ."""
    return serialize_volume(volumes_repair.resync_differences(resource, device, provisioning.LONG_TIMEOUT_SECONDS))


def known(name: str) -> Reply:
    """Report the settings of the DRBD volume that hasys created on this node under ``name``, if any."""
    existing = volumes_host.read_plan(name) if volumes_host.DRBD_CONFIG_DIR.is_dir() else None
    return {} if existing is None else {"plan": existing.to_json()}


def may_extend(name: str, node: str, size: int) -> Reply:
    """Check that the backing storage can grow to ``size`` bytes."""
    resize_remove.check_can_extend(_require_plan(name).replica_on(node), size)
    return {}


def extend(name: str, node: str, size: int) -> Reply:
    """Grow the backing storage to ``size`` bytes."""
    resize_remove.extend_backing_storage(_require_plan(name).replica_on(node), size)
    return {}


def grow(resource: str, device: str) -> Reply:
    """Grow the DRBD device and its file system, and report the sizes before and after."""
    before, after = resize_remove.grow_file_system(resource, device)
    return {"before": before, "after": after}


def unmake(name: str, node: str, erase: bool) -> Reply:
    """Remove this node's replica from DRBD, and report where its data remains."""
    return {"left": resize_remove.remove_replica(_require_plan(name), node, erase=erase)}


def _require_plan(name: str) -> drbd_volume_config.VolumePlan:
    """Return the plan of a volume. Raises :class:`Refused` if hasys did not create the volume."""
    existing = volumes_host.read_plan(name)
    if existing is None:
        raise Refused(
            msg(
                "volume_step.not_managed",
                "{volume} was not created by hasys; change it with the tools that created it",
                volume=name,
            )
        )
    return existing


STEPS: dict[str, Callable[..., Reply]] = {
    step.__name__: step
    for step in (
        check, make, first, used, fill, state, connect, let_go, set_aside, quarantine, discard, verify, renew, known,
        may_extend, extend, grow, unmake,
    )
}  # fmt: skip


def run_step(step: str, arguments: str) -> str:
    """Run one step of a DRBD volume command on this node, and return its reply as JSON.

    ``arguments`` is JSON-encoded. Raises ``HasysError``.
    """
    if os.geteuid() != 0:
        raise Refused(msg("volume_step.root_required", "this command requires root; run it as root or with sudo"))
    if step not in STEPS:
        raise Refused(
            msg(
                "volume_step.version_mismatch",
                "{step}: this node runs a different version of hasys; install the same version on all nodes",
                step=step,
            )
        )
    try:
        kwargs = json.loads(arguments)
        reply = STEPS[step](**kwargs)
    except (TypeError, ValueError) as e:
        raise Refused(
            msg(
                "volume_step.version_mismatch",
                "{step}: this node runs a different version of hasys; install the same version on all nodes",
                step=step,
            )
        ) from e
    except OSError as e:
        raise Refused(f"{e.filename or step}: {e.strerror or e}") from None
    return json.dumps(reply)
