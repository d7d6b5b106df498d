"""Read the state of a DRBD volume on this machine without changing it. :mod:`hasys.model.drbd_status` parses the
output.
"""

import os
import stat
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from pathlib import Path

from hasys.linux.procfs import read_value
from hasys.model import drbd_fencing, drbd_settings, drbd_status
from hasys.model.coded_messages import msg
from hasys.model.drbd_status import StatusParseError, Volume
from hasys.model.errors import HasysError
from hasys.model.mount_table import HOLD_DIRECTORY, POSTPONEMENT_PREFIX

RunCommand = Callable[[tuple[str, ...]], Awaitable[tuple[int | None, str]]]
"""Runs a program to completion and returns its exit status and output. It may raise ``HasysError``."""


class VolumeDown(HasysError):
    """DRBD does not serve the volume on this node, so it cannot be Primary here. The message says how to fix that."""


@dataclass(frozen=True, slots=True)
class DrbdPaths:
    """Where to find DRBD on a machine. Tests supply their own values."""

    proc: Path = Path("/proc/drbd")
    blocks: Path = Path("/sys/dev/block")
    program_dir: str = ""
    """The directory of the DRBD programs with a trailing slash, or "" to use the search path."""
    major: int = drbd_fencing.DRBD_MAJOR

    def program_path(self, name: str) -> str:
        return f"{self.program_dir}{name}"

    def minor(self, device: str) -> int | None:
        """Return the minor number of a DRBD device, or None if the device does not exist.

        Raise :class:`VolumeDown` if the path is not a DRBD device.
        """
        try:
            status = os.stat(device)
        except OSError:
            return None
        if not stat.S_ISBLK(status.st_mode) or os.major(status.st_rdev) != self.major:
            raise VolumeDown(
                msg(
                    "drbd_device.not_drbd",
                    t"{device} is not a DRBD device; correct spec.device ('drbdadm sh-dev all' lists the devices)",
                )
            )
        return os.minor(status.st_rdev)


async def read_volume(resource: str, device: str, run: RunCommand, paths: DrbdPaths) -> Volume:
    """Return the current state of the volume.

    Raise :class:`VolumeDown`, :class:`StatusParseError`, or any error that ``run`` raises.
    """
    down = VolumeDown(msg("drbd_device.down", t"{resource} is not up on this node: drbdadm up {resource}"))
    try:
        text = paths.proc.read_text("utf-8", "replace")
    except FileNotFoundError:
        raise VolumeDown(
            msg(
                "drbd_device.module_not_loaded",
                t"the DRBD kernel module is not loaded on this node: modprobe drbd, then drbdadm up {resource}",
            )
        ) from None
    except OSError as e:
        raise StatusParseError(f"{paths.proc}: {e.strerror}") from None
    minor = paths.minor(device)
    if minor is None:
        raise down
    if drbd_status.major_version(text) < 9:
        volume = drbd_status.parse_proc_drbd(text, minor, _size_kib(paths.blocks / f"{paths.major}:{minor}" / "size"))
    else:
        volume = drbd_status.from_json(await _drbdsetup(run, paths, "status", resource, "--json"), resource, minor)
        if volume is not None and any(peer.is_in_sync for peer in volume.peers):  # otherwise the protocol is irrelevant
            volume = drbd_status.with_peer_protocols(volume, await _drbdsetup(run, paths, "show", resource))
    if volume is None:
        raise down
    if postponement_mark(resource).exists():  # hasys has disconnected it, and will connect it again.
        peers = (replace(p, state="Connecting") if p.state == drbd_status.STAND_ALONE else p for p in volume.peers)
        return replace(volume, peers=tuple(peers))
    return volume


async def list_required_settings(resource: str, device: str, run: RunCommand, paths: DrbdPaths) -> list[str]:
    """Return the settings without which the volume can lose writes. Raise the errors of :func:`read_volume`."""
    replicas = 1 + len((await read_volume(resource, device, run, paths)).replicas)
    settings = drbd_settings.list_required_settings(await _drbdsetup(run, paths, "show", resource), replicas)
    if replicas == 2 and await waits_for_hold(resource, device, run, paths) is False:
        version = drbd_status.major_version(paths.proc.read_text("utf-8", "replace"))
        settings += drbd_fencing.list_settings(paths.minor(device) or 0, version)
    return settings


async def waits_for_hold(resource: str, device: str, run: RunCommand, paths: DrbdPaths) -> bool | None:
    """Return whether the volume has the settings of :mod:`hasys.model.drbd_fencing`, or None if that is unknown."""
    try:
        code, dump = await run((paths.program_path("drbdadm"), "dump", resource))
        minor, show = paths.minor(device), await _drbdsetup(run, paths, "show", resource)
    except HasysError:
        return None
    return None if code or minor is None else drbd_fencing.waits_for_hold(minor, dump, show)


async def _drbdsetup(run: RunCommand, paths: DrbdPaths, command: str, resource: str, *options: str) -> str:
    code, output = await run((paths.program_path("drbdsetup"), command, resource, *options))
    if code == 0:
        return output
    last_line = next((line.strip() for line in reversed(output.splitlines()) if line.strip()), "")[:200]
    if "No such resource" in output:
        raise VolumeDown(msg("drbd_device.down", t"{resource} is not up on this node: drbdadm up {resource}"))
    raise StatusParseError(
        msg(
            "drbd_device.drbdsetup_failed",
            "drbdsetup {command} {resource}: exit status {status}{output}",
            command=command,
            resource=resource,
            status=code,
            output=": " + last_line if last_line else "",
        )
    )


def _size_kib(file: Path) -> int:
    """Return the size in KiB from a sysfs file that counts 512-byte sectors, or 0 if it is unreadable."""
    try:
        return int(file.read_text()) // 2
    except OSError, ValueError:
        return 0


def victim_mark(resource: str) -> Path:
    """Return the file which says that an operator has chosen to discard the local side of a split brain."""
    return Path(HOLD_DIRECTORY, "hasys-victim-" + resource.replace("/", "_"))


def postponement_mark(resource: str) -> Path:
    """Return the file which says that hasys keeps the volume disconnected until a disk has been compared.

    It is empty, unless the volume's unit has created it. It then names the node that must compare its own disk.
    """
    return Path(HOLD_DIRECTORY, POSTPONEMENT_PREFIX + resource.replace("/", "_"))


def list_uncompared_resources(instance: str) -> list[str]:
    """Return the resources that have been waiting for this node's agent since they were brought up."""
    marks = Path(HOLD_DIRECTORY).glob(f"{POSTPONEMENT_PREFIX}*")
    own = (mark for mark in marks if read_value(mark) == instance)
    return sorted(mark.name.removeprefix(POSTPONEMENT_PREFIX) for mark in own)


def accepted_revert_mark(resource: str) -> Path:
    """Return the file which tells the agent that an operator wants the local replica to serve despite its revert."""
    return Path(HOLD_DIRECTORY, "hasys-accepted-" + resource.replace("/", "_"))


def resolved_revert_mark(resource: str) -> Path:
    """Return the file which tells the agent that an operator has chosen a side after a revert to a snapshot."""
    return Path(HOLD_DIRECTORY, "hasys-resolved-" + resource.replace("/", "_"))


def set_mark(mark: Path) -> None:
    mark.parent.mkdir(exist_ok=True)
    mark.touch()
