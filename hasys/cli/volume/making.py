"""On its node: a copy is made ready, and the first of them gets its file system. Each step can be done again."""

from __future__ import annotations

import os
from pathlib import Path

from hasys.cli import systemd
from hasys.cli.volume import machine
from hasys.cli.volume.plan import Plan, Side, resource_file, unit, unit_name
from hasys.disks import device as devices
from hasys.files import PUBLIC, replace_file
from hasys.model.drbd import UP_TO_DATE, Volume
from hasys.model.errors import Refused

UNITS = Path("/etc/systemd/system")
CONNECTED = 40.0
"""Seconds that two nodes may take to find each other."""
STEPPING_BACK = 20.0
"""Seconds for those who look at a new device for a moment (udev), until it can be Secondary again."""
LONG = 3000.0
"""Seconds for a program that goes through a whole disk."""
_NEVER_WRITTEN = "Inconsistent"
MAKE = {"ext4": ("mkfs.ext4", "-q", "-E", "nodiscard"), "xfs": ("mkfs.xfs", "-q", "-K")}
"""Without a discard, which would give the room away that an image has reserved."""


def make(plan: Plan, node: str) -> None:
    """Files, metadata, service: this node's copy is up, Secondary, and looks for the other one. Raises ``Refused``."""
    side, file = plan.side(node), machine.CONFIG / f"{plan.name}.res"
    begun = machine.plan_of(plan.name) is not None
    if not begun:  # what was checked may have changed
        if side.image:
            new_image(side.image, plan.size)
        else:
            machine.free_disk(side.disk)
    replace_file(file, resource_file(plan).encode(), PUBLIC)
    try:
        machine.run("drbdadm", "dump", plan.name)
        if side.image:
            reserve(side.image, plan.size)
            attach(side)
    except Refused:
        if not begun:
            file.unlink()
        raise
    if machine.attempt("drbdadm", "get-gi", plan.name)[0]:
        machine.run("drbdadm", "create-md", plan.name, limit=LONG)  # it asks before it overwrites anything: a no
    serve(plan, side)
    machine.run("drbdadm", "adjust", plan.name)


def new_image(image: str, size: int) -> None:
    """Raises :class:`Refused` when there is a file, or no room for one."""
    if os.path.lexists(image):
        raise Refused(f"{image} is there, from an earlier volume perhaps: if nobody needs it, remove it")
    machine.room_for(size, Path(image).parent)


def reserve(image: str, size: int) -> None:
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


def attach(side: Side) -> None:
    """The loop device of a volume in a file."""
    if machine.attempt("losetup", side.disk)[0]:
        machine.run("losetup", side.disk, side.image)


def serve(plan: Plan, side: Side) -> None:
    """Up again after each boot."""
    if not systemd.runs():
        return
    replace_file(UNITS / unit_name(plan.name), unit(plan, side).encode(), PUBLIC)
    machine.run("systemctl", "daemon-reload")
    machine.run("systemctl", "enable", "--now", unit_name(plan.name))


def first(plan: Plan) -> None:
    """The copy that counts, while no other one does; its file system; then Secondary. Raises :class:`Refused`."""
    volume = _together(plan)
    peer = volume.peers[0]
    if peer.disk == UP_TO_DATE != volume.disk:
        raise Refused("the other copy is the first one: type the same again when this one is UpToDate")
    if not volume.primary:
        never = volume.disk == peer.disk == _NEVER_WRITTEN and peer.role == "Secondary"
        machine.run("drbdadm", "primary", *(["--force"] if never else []), plan.name)
    found = machine.contents(plan.device)
    formatting = machine.CONFIG / f"{plan.name}.formatting"
    if found != plan.fs:
        if found and not formatting.exists():  # It may be a damaged file system that can be repaired.
            step_back(plan)
            raise Refused(
                f"{plan.device} contains {found}, not {plan.fs}: repair it, or erase it with "
                f"'hasys volume remove {plan.name} --erase {plan.name}'"
            )
        replace_file(formatting, b"", PUBLIC)
        machine.run(*MAKE[plan.fs], plan.device, limit=LONG)
    formatting.unlink(missing_ok=True)
    step_back(plan)


def step_back(plan: Plan) -> None:
    """Secondary, as soon as nobody looks at the device any more. Raises :class:`Refused`."""
    said = ""
    for _ in machine.wait(STEPPING_BACK):
        code, said = machine.attempt("drbdadm", "secondary", plan.name)
        if not code:
            return
    raise Refused(f"{plan.name} stays Primary: {machine.last_words(said)}")


def _together(plan: Plan) -> Volume:
    """Wait until both nodes have found each other. Raises :class:`Refused`."""
    for _ in machine.wait(CONNECTED):
        volume = machine.look(plan.name, plan.device)
        if volume.peers and volume.peers[0].connected and volume.peers[0].disk != "DUnknown":
            return volume
    one, other = (side.address for side in plan.sides)
    raise Refused(f"the copies do not find each other: let {one} and {other} reach each other at TCP port {plan.port}")


def mounted(device: str) -> str:
    """Where; "" nowhere."""
    number = devices.number_of(device)
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        words = line.split()
        if words[2] == number:
            return words[4]
    return ""
