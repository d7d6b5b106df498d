"""Provision the replica of a volume on this node, and create the file system on the first replica.

Every step can be repeated.
"""

import os
from pathlib import Path

from hasys.linux.disks import device as devices
from hasys.model import mount_table
from hasys.model.coded_messages import msg
from hasys.model.drbd_status import UP_TO_DATE, Volume
from hasys.model.drbd_volume_config import ReplicaPlan, VolumePlan, render_resource_file, render_unit, unit_name
from hasys.model.errors import Refused
from hasys.node.volumes import host_drbd_inspection as volumes_host
from hasys.util import systemd
from hasys.util.commands import UNTIL_STALLED
from hasys.util.files import PUBLIC_MODE, replace_file
from hasys.util.waiting import Attempts

CONNECT_TIMEOUT_SECONDS = 40.0
"""How long the two nodes may take to connect."""
DEMOTE_TIMEOUT_SECONDS = 20.0
"""How long to retry a demotion. Programs such as udev briefly open a new device, which prevents it."""
LONG_TIMEOUT_SECONDS = 3000.0
"""How long one step backs up a replica or follows a resync. The work continues after it."""
_NEVER_WRITTEN = "Inconsistent"
MKFS_COMMANDS = {"ext4": ("mkfs.ext4", "-q", "-E", "nodiscard"), "xfs": ("mkfs.xfs", "-q", "-K")}
"""Discard is disabled, because it would release the space that was reserved for an image file."""


def provision_replica(plan: VolumePlan, node: str) -> None:
    """Create the files, metadata and service of this node's replica, and bring it up as a Secondary.

    The replica then tries to connect to its peer. Raises ``Refused``.
    """
    replica, file = plan.replica_on(node), volumes_host.DRBD_CONFIG_DIR / f"{plan.name}.res"
    is_resumed = volumes_host.read_plan(plan.name) is not None
    if not is_resumed:  # the disk may have changed since it was checked
        if replica.image:
            check_new_image(replica.image, plan.size)
        else:
            volumes_host.check_disk_empty_and_unused(replica.disk)
    replace_file(file, render_resource_file(plan).encode(), PUBLIC_MODE)
    try:
        volumes_host.run("drbdadm", "dump", plan.name)
        if replica.image:
            allocate_image(replica.image, plan.size)
            attach_loop_device(replica)
    except Refused:
        if not is_resumed:
            file.unlink()
        raise
    if volumes_host.run_unchecked("drbdadm", "get-gi", plan.name)[0]:
        # declines its prompt to overwrite data
        volumes_host.run("drbdadm", "create-md", plan.name, timeout=UNTIL_STALLED)
    install_unit(plan, replica)
    volumes_host.run("drbdadm", "adjust", plan.name, timeout=UNTIL_STALLED)


def check_new_image(image: str, size: int) -> None:
    """Raise :class:`Refused` if the image file exists or there is no space for it."""
    if os.path.lexists(image):
        raise Refused(
            msg(
                "volume_step.image_exists",
                "{path} already exists, possibly from an earlier volume; remove it if it is not needed",
                path=image,
            )
        )
    volumes_host.check_free_space(size, Path(image).parent)


def allocate_image(image: str, size: int) -> None:
    """Create or extend an image file, allocating all of its space. Raises :class:`Refused`."""
    Path(image).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor = os.open(image, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        os.posix_fallocate(descriptor, 0, size)
        os.fsync(descriptor)
    except OSError as e:
        raise Refused(f"{image}: {e.strerror}") from None
    finally:
        os.close(descriptor)


def attach_loop_device(replica: ReplicaPlan) -> None:
    """Attach the image file to its loop device, unless that device is already set up."""
    if volumes_host.run_unchecked("losetup", replica.disk)[0]:
        volumes_host.run("losetup", replica.disk, replica.image)


def install_unit(plan: VolumePlan, replica: ReplicaPlan) -> None:
    """Install and start the systemd unit that brings the volume up at boot, if systemd is running."""
    if not systemd.is_running():
        return
    replace_file(systemd.UNIT_DIR / unit_name(plan.name), render_unit(plan, replica).encode(), PUBLIC_MODE)
    systemd.control("daemon-reload")
    systemd.control("enable", "--now", unit_name(plan.name))


def initialize_first_replica(plan: VolumePlan) -> None:
    """Make this replica the authoritative one, create the file system, and demote the replica again.

    Raises :class:`Refused`, for example if only the peer is up to date.
    """
    volume = _wait_for_peer(plan)
    peer = volume.peers[0]
    if peer.disk == UP_TO_DATE != volume.disk:
        raise Refused(
            msg(
                "volume_step.peer_is_source",
                "the other replica is the sync source; run this command again when this replica is UpToDate",
            )
        )
    if not volume.is_primary:
        is_unwritten = volume.disk == peer.disk == _NEVER_WRITTEN and peer.role == "Secondary"
        volumes_host.run("drbdadm", "primary", *(["--force"] if is_unwritten else []), plan.name)
    contents = volumes_host.detect_contents(plan.device)
    formatting_marker = volumes_host.DRBD_CONFIG_DIR / f"{plan.name}.formatting"
    if contents != plan.fs:
        if contents and not formatting_marker.exists():  # it may be a repairable file system
            demote(plan)
            raise Refused(
                msg(
                    "volume_step.unexpected_contents",
                    "{device} contains {contents}, not {fs}; repair it, or erase it with 'hasys data volume remove "
                    "{volume} --erase {volume}'",
                    device=plan.device,
                    contents=contents,
                    fs=plan.fs,
                    volume=plan.name,
                )
            )
        replace_file(formatting_marker, b"", PUBLIC_MODE)
        volumes_host.run(*MKFS_COMMANDS[plan.fs], plan.device, timeout=UNTIL_STALLED)
    formatting_marker.unlink(missing_ok=True)
    demote(plan)


def demote(plan: VolumePlan) -> None:
    """Make the replica Secondary as soon as no process has the device open. Raises :class:`Refused`."""
    for _ in Attempts(DEMOTE_TIMEOUT_SECONDS, volumes_host.POLL_SECONDS):
        code, output = volumes_host.run_unchecked("drbdadm", "secondary", plan.name)
        if not code:
            return
    raise Refused(
        msg(
            "volume_step.demote_failed",
            "cannot demote {volume} from Primary: {output}",
            volume=plan.name,
            output=volumes_host.last_informative_line(output),
        )
    )


def _wait_for_peer(plan: VolumePlan) -> Volume:
    """Wait until the two nodes are connected, and return the volume's status. Raises :class:`Refused`."""
    for _ in Attempts(CONNECT_TIMEOUT_SECONDS, volumes_host.POLL_SECONDS):
        volume = volumes_host.read_status(plan.name, plan.device)
        if volume.peers and volume.peers[0].is_connected and volume.peers[0].disk != "DUnknown":
            return volume
    first, second = (replica.address for replica in plan.sides)
    raise Refused(
        msg(
            "volume_step.peers_not_connected",
            t"the replicas cannot connect; allow {first} and {second} to reach each other on TCP port {plan.port}",
        )
    )


def find_mount_point(device: str) -> str:
    """Return the mount point of ``device``, or "" if it is not mounted."""
    number = devices.number_of(device)
    mounts = mount_table.parse_mountinfo(Path(mount_table.MOUNTINFO_PATH).read_text("utf-8", "surrogateescape"))
    return next((mount.point for mount in mounts if mount.device == number), "")
