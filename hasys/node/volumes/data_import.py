"""Copy the contents of a directory on this node to a new volume that will be mounted in its place."""

import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain
from pathlib import Path

from hasys.api.schema.node_steps.volume_steps import CopyProgress
from hasys.model import mount_table
from hasys.model.coded_messages import msg
from hasys.model.drbd_volume_config import VolumePlan
from hasys.model.errors import Refused
from hasys.node.volumes import host_drbd_inspection as volumes_host
from hasys.node.volumes import provisioning
from hasys.node.volumes.tree_copy import JOURNAL_NAME, TreeCopy
from hasys.util.commands import UNTIL_STALLED
from hasys.util.files import sync_directory

TEMP_MOUNT_PREFIX = "/run/hasys-volume-"
"""The prefix of the path at which the volume is mounted during the copy."""
COPY_MARKER = ".hasys-copying"
"""A file that exists while the root of the volume has only a part of the copy.

A volume that has files but no marker has been in use and is never overwritten.
"""
STAGING_DIRECTORY = ".hasys-staged"
"""Holds the copy until it is committed. No service finds it there, so it never has data that the source lacked."""
PART_SECONDS = 30.0
"""The usual duration of one part of a copy. An interruption loses at most one part."""
_SURVEY_FACTOR, _MAX_PART_FACTOR = 20, 40
_LOST_AND_FOUND = "lost+found"
"""Databases mistake this directory for one of their own. fsck(8) recreates it when necessary."""


def disk_usage(directory: str) -> int:
    """Return the disk usage of ``directory`` in bytes, or 0 if it does not exist.

    Raises :class:`Refused` if another file system is mounted there.
    """
    mount = mount_table.mount_at(
        mount_table.parse_mountinfo(Path(mount_table.MOUNTINFO_PATH).read_text("utf-8", "surrogateescape")),
        os.path.realpath(directory),
    )
    if mount is not None and mount.type != "autofs":
        raise Refused(
            msg(
                "volume_step.directory_is_mount",
                "{path} is the mount point of another disk ({source}), but the volume must be mounted there; "
                "mount that disk elsewhere (also in /etc/fstab), and copy its files into {path}",
                path=directory,
                source=mount.source,
            )
        )
    if not os.path.isdir(directory):
        return 0
    return int(volumes_host.run("du", "-s", "-B1", directory, timeout=UNTIL_STALLED).split()[0])


def remove_abandoned_mount(plan: VolumePlan) -> None:
    """Unmount the volume if a copy that was killed has left it mounted. Raises :class:`Refused`."""
    if (current_mount := provisioning.find_mount_point(plan.device)).startswith(TEMP_MOUNT_PREFIX):
        volumes_host.run("umount", current_mount, timeout=UNTIL_STALLED)


@contextmanager
def mounted(plan: VolumePlan) -> Iterator[Path]:
    """Promote the volume and mount it at a temporary path while the block runs. Raises :class:`Refused`."""
    remove_abandoned_mount(plan)
    if current_mount := provisioning.find_mount_point(plan.device):
        raise Refused(
            msg("volume_step.device_mounted", "{device} is in use at {path}", device=plan.device, path=current_mount)
        )
    volumes_host.run("drbdadm", "primary", plan.name)
    mount_point = tempfile.mkdtemp(prefix=TEMP_MOUNT_PREFIX)
    volumes_host.run("mount", "-t", plan.fs, plan.device, mount_point)
    try:
        yield Path(mount_point)
    finally:
        volumes_host.run("umount", mount_point, timeout=UNTIL_STALLED)
        os.rmdir(mount_point)  # never recursively: it may still be mounted
        provisioning.demote(plan)


def stage_part(mount_point: Path, directory: str, seconds: float = PART_SECONDS) -> CopyProgress:
    """Continue the staged copy of ``directory`` for about ``seconds``. Raises :class:`Refused`."""
    is_unused, staging = _prepare_staging(mount_point, directory), mount_point / STAGING_DIRECTORY
    if not is_unused or not os.path.isdir(directory):
        return {"is_unused": is_unused, "is_complete": True, "resumed": 0, "done": 0, "total": 0}
    copy, began = TreeCopy(Path(directory), staging), time.monotonic()
    try:
        copy.survey()
        resumed, now = copy.done, time.monotonic()
        # Each part surveys the tree again, which must remain a small share of the work.
        end = now + max(seconds, min(_SURVEY_FACTOR * (now - began), _MAX_PART_FACTOR * seconds))
        is_complete = copy.run(lambda: time.monotonic() >= end)
    except OSError as error:
        raise Refused(
            msg(
                "volume_step.copy_failed",
                "cannot copy {path} to the volume: {cause}",
                path=error.filename or directory,
                cause=error.strerror,
            )
        ) from None
    return {"is_unused": True, "is_complete": is_complete, "resumed": resumed, "done": copy.done, "total": copy.total}


def _prepare_staging(mount_point: Path, directory: str) -> bool:
    """Leave only the staging directory on the volume and return True, or return False if it has been in use."""
    marker, staging = mount_point / COPY_MARKER, mount_point / STAGING_DIRECTORY
    entries = [path for path in mount_point.iterdir() if path not in (marker, staging)]
    existing = [path for path in entries if path.name != _LOST_AND_FOUND]
    is_committing = any(staging.glob("*")) and not (staging / JOURNAL_NAME).exists()
    if existing and is_committing and not marker.exists():
        raise Refused(
            msg(
                "volume_step.marker_missing",
                "the volume has an unfinished copy in {staging}, but not the file {marker}; mount it, and create that "
                "file to copy again, or remove that directory if the volume has been in use",
                staging=STAGING_DIRECTORY,
                marker=COPY_MARKER,
            )
        )
    if staging.exists() and (existing or not os.path.isdir(directory)):
        shutil.rmtree(staging)
    if existing and not marker.exists():
        return False
    for path in chain(entries, *(entry.rglob("*") for entry in entries if not entry.is_symlink())):
        name = path.relative_to(mount_point)
        if not path.is_dir() and not os.path.lexists(Path(directory, name)):
            raise Refused(
                msg(
                    "volume_step.unexpected_file",
                    "{name} is on the volume but not in {path}; move it back or delete it, and try again",
                    name=name,
                    path=directory,
                )
            )
    for path in existing:
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
    if (mount_point / _LOST_AND_FOUND).is_dir() and not any((mount_point / _LOST_AND_FOUND).iterdir()):
        (mount_point / _LOST_AND_FOUND).rmdir()
    staging.mkdir(exist_ok=True)
    shutil.copymode(mount_point, staging)
    return True


def commit_copy(mount_point: Path) -> None:
    """Move a complete staged copy to the root of the volume, which takes the owner and attributes of the source."""
    marker, staging = mount_point / COPY_MARKER, mount_point / STAGING_DIRECTORY
    (staging / JOURNAL_NAME).unlink(missing_ok=True)
    entries = list(staging.iterdir())
    marker.touch()
    sync_directory(mount_point)
    for path in entries:
        if path.name == _LOST_AND_FOUND and path.is_dir() and not any(path.iterdir()):
            path.rmdir()
        else:
            path.rename(mount_point / path.name)
    volumes_host.run("cp", "-a", f"{staging}/.", str(mount_point))
    staging.rmdir()
    volumes_host.run("sync", "-f", str(mount_point), timeout=UNTIL_STALLED)
    marker.unlink()
    sync_directory(mount_point)
