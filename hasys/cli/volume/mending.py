"""On its node: the connection to the other copy, a comparison of both, and changes that are set aside."""

from __future__ import annotations

import fcntl
import mmap
import os
import re
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hasys.cli.volume import machine
from hasys.cli.volume.making import mounted
from hasys.files import sync_names
from hasys.model.drbd import STAND_ALONE, Volume
from hasys.model.errors import Refused

CHUNK = 1 << 20
"""Bytes that are read at once; where all of them are zero the copy has a hole."""
_WORD = re.compile(r"^.*\bdrbd.*: (Split-Brain detected but unresolved|Unrelated data).*$", re.MULTILINE)
SPLIT = "split brain"


def connect(resource: str, device: str, tries: int, every: float) -> str:
    """Let DRBD look for the other copy again, so often, if it gave up. Returns why it gave up once more, if it did."""
    before, why = _last_word(), ""
    for _ in range(tries):
        if _apart(machine.look(resource, device)) == STAND_ALONE:
            machine.run("drbdadm", "connect", resource)
        for _ in machine.wait(every):
            state = _apart(machine.look(resource, device))
            if not state:
                return ""
            if state == STAND_ALONE:
                break
        if (said := _last_word()) != before:
            why = SPLIT if "Split" in said else "their data have nothing in common"
            break
    return why


def _last_word() -> str:
    """The latest line of the kernel about copies that cannot be joined."""
    lines = [found[0] for found in _WORD.finditer(machine.attempt("dmesg")[1])]
    return lines[-1] if lines else ""


def _apart(volume: Volume) -> str:
    """The state of a connection that is none; "" there is one."""
    return next((peer.state for peer in volume.copies if not peer.connected), "")


def let_go(resource: str, device: str) -> None:
    """The copy whose changes are to be set aside: alone, and Secondary. Raises :class:`Refused` while it is in use, and
    leaves it alone then, so that the other one may be promoted."""
    if _apart(machine.look(resource, device)) != STAND_ALONE:
        machine.run("drbdadm", "disconnect", resource)
    if machine.look(resource, device).primary:
        machine.run("drbdadm", "secondary", resource)


def discard(resource: str) -> None:
    """Take over what the other copy has."""
    machine.run("drbdadm", "connect", "--discard-my-data", resource)


def set_aside(resource: str, device: str, folder: str, offset: int, limit: float) -> tuple[int, int, str]:
    """Copy what lies below the volume, from ``offset`` on, for at most so many seconds. Returns how far it came, of how
    many bytes, and the image when it is whole. Raises :class:`Refused`, and then leaves nothing."""
    volume, below = machine.look(resource, device), machine.run("drbdadm", "sh-ll-dev", resource).strip()
    if volume.primary or _apart(volume) != STAND_ALONE:
        raise Refused(f"{resource} is in use or connected: its changes cannot be set aside")
    size, part = volume.size * 1024, Path(folder) / f"{resource}.part"
    part.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with _only_one(part) as copy:
        if os.fstat(copy).st_size != offset and offset:
            raise Refused(f"{part} was begun anew by another command: type this again when that has ended")
        try:
            if not offset:
                os.ftruncate(copy, 0)
                machine.room_for(size, part.parent)
            end = time.monotonic() + limit
            with _uncached(below) as disk:
                while offset < size and time.monotonic() < end:
                    offset += _copied(disk, copy, offset, min(CHUNK, size - offset))
            os.ftruncate(copy, offset)
            os.fsync(copy)
            if offset < size:
                return offset, size, ""
            image = part.with_name(f"{resource}-{time.strftime('%Y%m%d-%H%M%S')}.img")
            part.rename(image)
            sync_names(image.parent)
        except Refused:
            part.unlink()
            raise
        except OSError as e:
            part.unlink(missing_ok=True)
            raise Refused(f"{part}: {e.strerror}: nothing is thrown away") from None
    return offset, size, str(image)


def _copied(disk: int, copy: int, offset: int, count: int) -> int:
    with mmap.mmap(-1, CHUNK) as room:  # O_DIRECT needs whole pages
        with memoryview(room) as whole, whole[:count] as part:
            got = os.preadv(disk, [part], offset)
        found = room[:got]
    if not got:
        raise OSError(5, "the disk is shorter than the volume")
    if found != bytes(got):
        os.pwrite(copy, found, offset)
    return got


@contextmanager
def _only_one(part: Path) -> Iterator[int]:
    """Raises :class:`Refused` while another command writes it, or has just made it the image."""
    busy = Refused(f"{part}: changes are set aside already: type this again when that has ended")
    descriptor = os.open(part, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise busy from None
        if not part.exists() or not os.path.samestat(os.fstat(descriptor), part.stat()):
            raise busy
        yield descriptor
    finally:
        os.close(descriptor)


@contextmanager
def _uncached(path: str) -> Iterator[int]:
    """DRBD writes past the cache of the device below it."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECT | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


# ---------------------------------------------------------------- comparing
def verify(resource: str, device: str, limit: float) -> Volume:
    """Begin a comparison of both copies unless one is under way, and follow it for so long."""
    if not _verifying(machine.look(resource, device)):
        machine.run("drbdadm", "verify", resource)
    volume = machine.look(resource, device)
    for _ in machine.wait(limit):
        volume = machine.look(resource, device)
        if not _verifying(volume):
            break
    return volume


def _verifying(volume: Volume) -> bool:
    return any(peer.state.startswith("Verify") for peer in volume.peers)


def renew(resource: str, device: str, limit: float) -> Volume:
    """The blocks that were found to differ come from this node: DRBD copies them when the two meet again, if the
    Primary has written in between. Else both have the same generation, and the difference is forgotten:
    drbd_uuid_compare() in drbd_receiver.c. Raises :class:`Refused`."""
    point = mounted(device)
    if not point:
        raise Refused(f"{device} is not mounted here: start its group first")
    machine.run("drbdadm", "disconnect", resource)
    with tempfile.TemporaryFile(dir=point) as file:
        file.write(b"a new generation")
        file.flush()
        os.fsync(file.fileno())
    machine.run("drbdadm", "connect", resource)
    volume = machine.look(resource, device)
    for _ in machine.wait(limit):
        volume = machine.look(resource, device)
        if not volume.out_of_sync and not volume.trouble():
            break
    return volume
