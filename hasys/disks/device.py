"""A block device by what the kernel calls it, and whether anything on this machine has claimed it.

A claim is what a mount, a volume manager, RAID or swap takes: open(2) with ``O_EXCL`` then fails with EBUSY, in
whatever mount namespace the file system is, and also when no table shows it any more (``umount -l``).
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

SYS = Path("/sys")
DEV = Path("/dev")
UNIQUE_WWID_PREFIXES = ("naa.", "eui.", "nvme.", "uuid.")
"""How a ``wwid`` begins that no other disk in the world has; others are made of model names."""
_UNCLAIMED_ERRNOS = frozenset({errno.EMEDIUMTYPE, errno.ENOMEDIUM, errno.EROFS, errno.EIO})
"""What a driver answers once nobody else's claim was found: a Secondary of DRBD, an empty drive, a broken disk."""
_NOT_THERE = frozenset({errno.ENXIO, errno.ENODEV, errno.ENOENT})


@dataclass(frozen=True, slots=True)
class Disk:
    """A device as it was when it was planned to be mounted."""

    path: str
    number: str = ""
    """``major:minor``; empty: not known then, so the path says it now."""
    seq: int = 0
    """The kernel's serial number of the disk (``diskseq``): tells it from a later one with the same number."""

    @property
    def current_number(self) -> str:
        """Its number; empty when there is none."""
        return self.number or number_of(self.path)

    @property
    def is_replaced(self) -> bool:
        """Another disk has its number now."""
        current_seq = seq_of(self.number) if self.number and self.seq else 0
        return bool(current_seq) and current_seq != self.seq


def disk_at(path: str) -> Disk:
    """The device that a path leads to now."""
    number = number_of(path)
    return Disk(path, number, seq_of(number) if number else 0)


def number_of(path: str) -> str:
    """``major:minor`` of a block device, links followed; empty when there is none."""
    try:
        status = os.stat(path)
    except OSError:
        return ""
    return f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}" if stat.S_ISBLK(status.st_mode) else ""


def seq_of(number: str) -> int:
    """The serial number of the disk, or of that which a partition lies on; 0: unknown (before Linux 5.15)."""
    text = _disk_attribute(number, "diskseq")
    return int(text) if text.isdecimal() else 0


def name_of(number: str) -> str:
    """What the kernel calls it: ``sdb1``; empty when it is gone."""
    with suppress(OSError):
        return os.path.basename(os.readlink(SYS / "dev/block" / number)).replace("!", "/")
    return ""


def size_of(number: str) -> int:
    """Bytes that the kernel believes it to have; 0: there is none."""
    return int(_read(SYS / "dev/block" / number / "size") or 0) * 512


def is_removed(number: str) -> bool:
    """Was the disk below a mount taken out? The kernel keeps the mount, and its table says nothing."""
    return not number.startswith("0:") and not name_of(number) and (SYS / "dev/block").is_dir()


def node_path(number: str) -> str:
    """The file that usually leads to it."""
    return f"{DEV}/{name_of(number)}"


def holders(number: str) -> tuple[str, ...]:
    """Numbers of the devices that are made of this one: volumes of LVM, multipath, RAID."""
    return _device_numbers(SYS / "dev/block" / number / "holders")


def aliases(number: str) -> tuple[str, ...]:
    """Numbers of other devices that lead to the same data: other paths to one LUN, and loop devices on the device."""
    numbers = set(_paths_to_same_lun(number))
    for loop in (SYS / "block").glob("loop*"):
        backing_file = _read(loop / "loop/backing_file")
        if backing_file.startswith(f"{DEV}/") and number_of(backing_file) == number:
            numbers.add(_read(loop / "dev"))
    return tuple(sorted(numbers - {number, ""}))


def is_in_use(number: str) -> bool:
    """Does anything on this machine use the disk, under whatever name? Raises ``OSError`` when it cannot be asked,
    ``ENXIO`` when the device is gone. May wait for a disk that hangs."""
    return any(_is_stack_in_use(alias, frozenset()) for alias in (number, *aliases(number)))


def is_claimed(number: str, path: str = "") -> bool:
    """Has anything claimed this very device? ``path``: where it may be found. Raises ``OSError`` as above."""
    with _device_node(number, path) as node:
        try:
            os.close(os.open(node, os.O_RDONLY | os.O_EXCL | os.O_CLOEXEC | os.O_NONBLOCK))
        except OSError as e:
            if e.errno == errno.EBUSY:
                return True
            if e.errno not in _UNCLAIMED_ERRNOS:
                raise
    return False


def _is_stack_in_use(number: str, seen: frozenset[str]) -> bool:
    """A device that a volume manager has claimed carries no mount of its own: its volumes are asked instead."""
    if not is_claimed(number):
        return False
    stacked = [holder for holder in holders(number) if holder not in seen]
    return any(_is_stack_in_use(holder, seen | {number}) for holder in stacked) if stacked else True


def _paths_to_same_lun(number: str) -> Iterator[str]:
    """Devices with the same worldwide name; of a partition the same partition of them."""
    wwid = wwid_of(number)
    if not wwid:
        return
    partition = _read(SYS / "dev/block" / number / "partition")
    for disk in (SYS / "block").iterdir():
        if _wwid(disk) == wwid:
            parts = disk.iterdir() if partition else [disk]
            yield from (_read(p / "dev") for p in parts if _read(p / "partition") == partition)


def wwid_of(number: str) -> str:
    """The name that no other disk in the world has; empty when there is none."""
    return _wwid(disk_directory(number))


def _wwid(disk: Path) -> str:
    wwid = _read(disk / "device/wwid") or _read(disk / "wwid")
    return wwid if wwid.startswith(UNIQUE_WWID_PREFIXES) else ""


def disk_directory(number: str) -> Path:
    """The folder of the disk; of a partition that of the disk it lies on."""
    directory = Path(os.path.realpath(SYS / "dev/block" / number))
    return directory.parent if (directory / "partition").exists() else directory


def _disk_attribute(number: str, attribute: str) -> str:
    return _read(disk_directory(number) / attribute)


def _device_numbers(directory: Path) -> tuple[str, ...]:
    with suppress(OSError):
        return tuple(sorted(filter(None, (_read(entry / "dev") for entry in directory.iterdir()))))
    return ()


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""


@contextmanager
def _device_node(number: str, path: str = "") -> Iterator[str]:
    """A file that leads to the device of this number, whatever it is called. Raises ``OSError``."""
    name = name_of(number)
    if not name:
        raise OSError(errno.ENXIO, os.strerror(errno.ENXIO))
    for candidate in filter(None, (path, f"{DEV}/{name}", f"{DEV}/block/{number}")):
        if number_of(candidate) == number:
            yield candidate
            return
    temporary = f"{DEV}/.hasys-{os.getpid()}-{number}"
    major, minor = map(int, number.split(":"))
    os.mknod(temporary, stat.S_IFBLK | 0o600, os.makedev(major, minor))
    try:
        yield temporary
    finally:
        os.unlink(temporary)
