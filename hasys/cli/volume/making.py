"""On its node: a copy is made ready, and the first of them gets its file system. Each step can be done again."""

from __future__ import annotations

import os
from pathlib import Path

from hasys.cli import systemd
from hasys.cli.volume import machine
from hasys.cli.volume.plan import ReplicaPlan, VolumePlan, render_resource_file, render_unit, unit_name
from hasys.disks import device as devices
from hasys.files import PUBLIC_MODE, replace_file
from hasys.model.drbd import UP_TO_DATE, Volume
from hasys.model.errors import Refused

SYSTEMD_UNIT_DIR = Path("/etc/systemd/system")
CONNECT_TIMEOUT_SECONDS = 40.0
"""Seconds that two nodes may take to find each other."""
DEMOTE_TIMEOUT_SECONDS = 20.0
"""Seconds for those who look at a new device for a moment (udev), until it can be Secondary again."""
LONG_TIMEOUT_SECONDS = 3000.0
"""Seconds for a program that goes through a whole disk."""
_NEVER_WRITTEN = "Inconsistent"
MKFS_COMMANDS = {"ext4": ("mkfs.ext4", "-q", "-E", "nodiscard"), "xfs": ("mkfs.xfs", "-q", "-K")}
"""Without a discard, which would give the room away that an image has reserved."""


def provision_replica(plan: VolumePlan, node: str) -> None:
    """Files, metadata, service: this node's copy is up, Secondary, and looks for the other one. Raises ``Refused``."""
    replica, file = plan.replica_on(node), machine.DRBD_CONFIG_DIR / f"{plan.name}.res"
    is_resumed = machine.read_plan(plan.name) is not None
    if not is_resumed:  # what was checked may have changed
        if replica.image:
            check_new_image(replica.image, plan.size)
        else:
            machine.check_free_disk(replica.disk)
    replace_file(file, render_resource_file(plan).encode(), PUBLIC_MODE)
    try:
        machine.run("drbdadm", "dump", plan.name)
        if replica.image:
            allocate_image(replica.image, plan.size)
            attach_loop_device(replica)
    except Refused:
        if not is_resumed:
            file.unlink()
        raise
    if machine.run_unchecked("drbdadm", "get-gi", plan.name)[0]:
        machine.run(
            "drbdadm", "create-md", plan.name, timeout=LONG_TIMEOUT_SECONDS
        )  # it asks before it overwrites anything: a no
    install_unit(plan, replica)
    machine.run("drbdadm", "adjust", plan.name)


def check_new_image(image: str, size: int) -> None:
    """Raises :class:`Refused` when there is a file, or no room for one."""
    if os.path.lexists(image):
        raise Refused(f"{image} is there, from an earlier volume perhaps: if nobody needs it, remove it")
    machine.check_free_space(size, Path(image).parent)


def allocate_image(image: str, size: int) -> None:
    """A file with all of its room. Raises :class:`Refused`."""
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
    """The loop device of a volume in a file."""
    if machine.run_unchecked("losetup", replica.disk)[0]:
        machine.run("losetup", replica.disk, replica.image)


def install_unit(plan: VolumePlan, replica: ReplicaPlan) -> None:
    """Up again after each boot."""
    if not systemd.is_running():
        return
    replace_file(SYSTEMD_UNIT_DIR / unit_name(plan.name), render_unit(plan, replica).encode(), PUBLIC_MODE)
    machine.run("systemctl", "daemon-reload")
    machine.run("systemctl", "enable", "--now", unit_name(plan.name))


def initialize_first_replica(plan: VolumePlan) -> None:
    """The copy that counts, while no other one does; its file system; then Secondary. Raises :class:`Refused`."""
    volume = _wait_for_peer(plan)
    peer = volume.peers[0]
    if peer.disk == UP_TO_DATE != volume.disk:
        raise Refused("the other copy is the first one: type the same again when this one is UpToDate")
    if not volume.is_primary:
        is_unwritten = volume.disk == peer.disk == _NEVER_WRITTEN and peer.role == "Secondary"
        machine.run("drbdadm", "primary", *(["--force"] if is_unwritten else []), plan.name)
    contents = machine.detect_contents(plan.device)
    formatting_marker = machine.DRBD_CONFIG_DIR / f"{plan.name}.formatting"
    if contents != plan.fs:
        if contents and not formatting_marker.exists():  # It may be a damaged file system that can be repaired.
            demote(plan)
            raise Refused(
                f"{plan.device} contains {contents}, not {plan.fs}: repair it, or erase it with "
                f"'hasys volume remove {plan.name} --erase {plan.name}'"
            )
        replace_file(formatting_marker, b"", PUBLIC_MODE)
        machine.run(*MKFS_COMMANDS[plan.fs], plan.device, timeout=LONG_TIMEOUT_SECONDS)
    formatting_marker.unlink(missing_ok=True)
    demote(plan)


def demote(plan: VolumePlan) -> None:
    """Secondary, as soon as nobody looks at the device any more. Raises :class:`Refused`."""
    output = ""
    for _ in machine.poll(DEMOTE_TIMEOUT_SECONDS):
        code, output = machine.run_unchecked("drbdadm", "secondary", plan.name)
        if not code:
            return
    raise Refused(f"{plan.name} stays Primary: {machine.last_message(output)}")


def _wait_for_peer(plan: VolumePlan) -> Volume:
    """Wait until both nodes have found each other. Raises :class:`Refused`."""
    for _ in machine.poll(CONNECT_TIMEOUT_SECONDS):
        volume = machine.read_status(plan.name, plan.device)
        if volume.peers and volume.peers[0].is_connected and volume.peers[0].disk != "DUnknown":
            return volume
    first, second = (replica.address for replica in plan.sides)
    raise Refused(
        f"the copies do not find each other: let {first} and {second} reach each other at TCP port {plan.port}"
    )


def find_mount_point(device: str) -> str:
    """Where; "" nowhere."""
    number = devices.number_of(device)
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        fields = line.split()
        if fields[2] == number:
            return fields[4]
    return ""
