"""``hasys node volume STEP``: carry out :mod:`hasys.api.schema.node_steps.volume_steps` on this node."""

import os
import shutil
from pathlib import Path

from hasys.api.schema.node_steps import volume_steps as steps
from hasys.api.schema.node_steps.base import (
    Handlers,
)
from hasys.config.state.quarantine import Origin, Quarantine
from hasys.linux.disks.device import number_of
from hasys.linux.disks.stable_names import stable_name
from hasys.linux.drbd import VolumeDown
from hasys.model import drbd_volume_config
from hasys.model.coded_messages import msg
from hasys.model.drbd_status import Volume
from hasys.model.drbd_volume_config import IMAGE_DIR, from_json
from hasys.model.errors import Refused
from hasys.node.config_discovery import load_local_config
from hasys.node.step_runner import require_root
from hasys.node.volumes import data_import, provisioning, reservations, resize_remove
from hasys.node.volumes import host_drbd_inspection as volumes_host
from hasys.node.volumes import repair as volumes_repair
from hasys.util.install_hints import install_command


def check(name: str, disk: str, size: int, fs: str) -> steps.HostFacts:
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
    reply: steps.HostFacts = {"host": os.uname().nodename, "drbd": version, "minors": minors, "ports": ports}
    reply["unrouted"] = volumes_host.list_unrouted_addresses()
    if existing is not None:
        reply["plan"] = existing.to_json()
        if disk:
            reply["disk"] = stable_name(disk, number_of(disk))  # the name that the plan uses
    elif disk:
        reply["disk"], reply["size"] = volumes_host.check_disk_empty_and_unused(disk)
    else:
        provisioning.check_new_image(str(IMAGE_DIR / f"{name}.img"), size)
    return reply


def first(text: str) -> None:
    plan = from_json(text)
    data_import.remove_abandoned_mount(plan)  # It would prevent the demotion.
    provisioning.initialize_first_replica(plan)


def stage_part(text: str, folder: str) -> steps.CopyProgress:
    with data_import.mounted(from_json(text)) as mount_point:
        return data_import.stage_part(mount_point, folder)


def commit(text: str) -> None:
    with data_import.mounted(from_json(text)) as mount_point:
        data_import.commit_copy(mount_point)


def state(resource: str, device: str) -> steps.VolumeState:
    try:
        volume = volumes_host.read_status(resource, device)
    except VolumeDown as e:
        return {"down": str(e)}
    result = serialize_volume(volume)
    if (waits_for_hold := volumes_host.waits_for_hold(resource, device)) is not None:
        result["waits_for_hold"] = waits_for_hold
    if waits_for_hold is False:
        result["fencing_settings"] = volumes_host.list_fencing_settings(device)
    return result


def serialize_volume(volume: Volume) -> steps.VolumeState:
    peers: list[steps.PeerState] = [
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


def set_aside(resource: str, device: str, folder: str, offset: int) -> steps.BackupProgress:
    done, size, image = volumes_repair.back_up_replica(
        resource, device, folder, offset, provisioning.LONG_TIMEOUT_SECONDS
    )
    return {"done": done, "size": size, "image": image}


def quarantine(group: str, name: str, device: str, image: str) -> str:
    origin = Origin(
        "ReplicatedVolume",
        group,
        name,
        device,
        msg("volume_step.split_brain_victim", "this replica was discarded to resolve a split brain"),
    )
    return Quarantine(load_local_config().quarantine_index_dir).register(origin, Path(image)).id


def known(name: str) -> steps.ExistingVolume:
    existing = volumes_host.read_plan(name) if volumes_host.DRBD_CONFIG_DIR.is_dir() else None
    return {} if existing is None else {"plan": existing.to_json()}


def grow(resource: str, device: str) -> steps.Growth:
    before, after = resize_remove.grow_file_system(resource, device)
    return {"before": before, "after": after}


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


def get_handlers() -> Handlers:
    """Return the handler of each step. Raises :class:`Refused` without root."""
    require_root()
    seconds = provisioning.LONG_TIMEOUT_SECONDS
    return dict(
        (
            steps.check.handled_by(check),
            steps.make.handled_by(lambda text, node: provisioning.provision_replica(from_json(text), node)),
            steps.first.handled_by(first),
            steps.used.handled_by(lambda folder: data_import.disk_usage(folder)),
            steps.stage_part.handled_by(stage_part),
            steps.commit.handled_by(commit),
            steps.state.handled_by(state),
            steps.connect.handled_by(volumes_repair.connect),
            steps.let_go.handled_by(volumes_repair.isolate_split_brain_victim),
            steps.set_aside.handled_by(set_aside),
            steps.quarantine.handled_by(quarantine),
            steps.resolve_revert.handled_by(volumes_repair.resolve_revert),
            steps.accept_revert.handled_by(volumes_repair.accept_revert),
            steps.discard.handled_by(volumes_repair.discard_changes),
            steps.verify.handled_by(
                lambda resource, device: serialize_volume(volumes_repair.verify(resource, device, seconds))
            ),
            steps.renew.handled_by(
                lambda resource, device: serialize_volume(volumes_repair.resync_differences(resource, device, seconds))
            ),
            steps.known.handled_by(known),
            steps.reservation.handled_by(reservations.check),
            steps.unreserve.handled_by(reservations.release),
            steps.may_extend.handled_by(
                lambda name, node, size: resize_remove.check_can_extend(_require_plan(name).replica_on(node), size)
            ),
            steps.extend.handled_by(
                lambda name, node, size: resize_remove.extend_backing_storage(
                    _require_plan(name).replica_on(node), size
                )
            ),
            steps.grow.handled_by(grow),
            steps.unmake.handled_by(
                lambda name, node, erase: resize_remove.remove_replica(_require_plan(name), node, erase=erase)
            ),
        )
    )
