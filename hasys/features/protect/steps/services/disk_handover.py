"""Pass the mount of a shared disk from systemd to its group, and back. Both steps can be repeated."""

from dataclasses import replace
from functools import partial
from pathlib import Path

from hasys.features.protect.steps.services import fstab
from hasys.features.protect.steps.services.disk_search import read_mounts
from hasys.features.protect.steps.services.handback_outcome import Outcome
from hasys.linux.disks.device import number_of
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.mount_table import mount_at
from hasys.model.service_protection import DataDisk, Handback
from hasys.node.programs import CHANGE_TIMEOUT_SECONDS, systemctl
from hasys.node.volumes import reservations
from hasys.util import commands


def take_over(disk: DataDisk) -> None:
    """Keep this node from mounting the disk, and unmount it. The group reserves only a disk that it mounts itself."""
    fstab.disable(disk)
    systemctl("daemon-reload")
    if _is_mounted(disk):
        _run("umount", "--", disk.mount_point)


def hand_back(request: Handback, outcome: Outcome) -> bool:
    """Mount the disks of a deleted group on this node, and return whether all are also mounted at boot.

    Raises :class:`Refused` if one cannot be mounted.
    """
    for disk in request.disks:  # A LUN can be released only while none of its volumes is mounted.
        if not reservations.release(disk.device, request.group):
            raise Refused(
                msg(
                    "new_service.shared_disk_missing",
                    t"{disk.device} does not exist; connect the shared disk to every server",
                )
            )
    in_fstab = []
    for disk in request.disks:
        with outcome.warning(partial(_describe_missing_line, disk, outcome.node)):
            _restore_line(disk, outcome, starts_at_boot=request.enable)
            in_fstab.append(disk)
        with outcome.cleaning("systemd"):
            systemctl("daemon-reload")
        if not _is_mounted(disk):
            Path(disk.mount_point).mkdir(parents=True, exist_ok=True)
            _run("blockdev", "--flushbufs", disk.device)  # The buffers may date from before another node wrote.
            # With nofail, mount(8) would succeed without a disk, and the service would start on an empty directory.
            options = ",".join(option for option in disk.options if option != "nofail") or "defaults"
            _run("mount", "-t", disk.fs_type, "-o", options, "--", disk.device, disk.mount_point)
    return len(in_fstab) == len(request.disks)


def _restore_line(disk: DataDisk, outcome: Outcome, *, starts_at_boot: bool) -> None:
    if not (starts_at_boot and "noauto" in disk.options):
        fstab.enable(disk)
        return
    fstab.enable(replace(disk, options=tuple(option for option in disk.options if option != "noauto")))
    outcome.warnings.append(
        msg(
            "protect_disk.noauto_removed",
            "the line for {path} in /etc/fstab no longer has the option noauto, because the service starts at boot",
            path=disk.mount_point,
        )
    )


def _describe_missing_line(disk: DataDisk, node: str, error: str) -> str:
    return msg(
        "protect_disk.fstab_failed",
        "cannot restore the line for {path} in /etc/fstab on {node} ({error}), so the services stay disabled, because "
        "they would start without their data at boot; restore that line, and then enable them",
        path=disk.mount_point, node=node, error=error,
    )  # fmt: skip


def _is_mounted(disk: DataDisk) -> bool:
    mount = mount_at(read_mounts(), disk.mount_point)
    return mount is not None and mount.device == number_of(disk.device)


def _run(*argv: str) -> None:
    commands.run(argv, timeout=CHANGE_TIMEOUT_SECONDS, cwd="/")
