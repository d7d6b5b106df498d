"""Identify block devices as the kernel does, and check whether anything on this machine has claimed them.

A mount, a volume manager, RAID and swap each take an exclusive claim on their device. open(2) with ``O_EXCL`` then
fails with EBUSY, regardless of the mount namespace of the file system, and even if no mount table shows it any more
(``umount -l``).
"""

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from hasys.model.mount_table import HOLD_DIRECTORY, HOLD_PREFIX
from hasys.model.value_class import value_class

SYS = Path("/sys")
DEV = Path("/dev")
UNIQUE_WWID_PREFIXES = ("naa.", "eui.", "nvme.", "uuid.")
"""The prefixes of a globally unique ``wwid``. Other values are built from model names."""
_UNCLAIMED_ERRNOS = frozenset({errno.EMEDIUMTYPE, errno.ENOMEDIUM, errno.EROFS, errno.EIO, errno.ENODATA})
"""The errors that a driver returns only after it found no other claim.

They mean a DRBD Secondary, an empty drive, a broken disk, or a DRBD 9 volume without current data.
"""


@value_class
class Disk:
    """A block device, as it was when its mount was planned."""

    path: str
    number: str = ""
    """The ``major:minor`` number, or "" if it was unknown then, in which case it is resolved from the path now."""
    seq: int = 0
    """The kernel's sequence number of the disk (``diskseq``), which tells it from a later disk with the same number."""

    @property
    def current_device_number(self) -> str:
        """The device number, or "" if the device does not exist."""
        return self.number or number_of(self.path)

    @property
    def is_replaced(self) -> bool:
        """Whether another disk now has this device number."""
        current_seq = disk_sequence_number(self.number) if self.number and self.seq else 0
        return bool(current_seq) and current_seq != self.seq


def disk_at(path: str) -> Disk:
    """Return the device that the path currently refers to."""
    number = number_of(path)
    return Disk(path, number, disk_sequence_number(number) if number else 0)


def number_of(path: str) -> str:
    """Return the ``major:minor`` number of a block device, following links, or "" if there is none."""
    try:
        status = os.stat(path)
    except OSError:
        return ""
    return f"{os.major(status.st_rdev)}:{os.minor(status.st_rdev)}" if stat.S_ISBLK(status.st_mode) else ""


def disk_sequence_number(number: str) -> int:
    """Return the sequence number of the disk, or of a partition's disk. It is 0 if unknown (before Linux 5.15)."""
    text = _disk_attribute(number, "diskseq")
    return int(text) if text.isdecimal() else 0


def kernel_device_name(number: str) -> str:
    """Return the kernel's name of the device, such as ``sdb1``, or "" if it is gone."""
    with suppress(OSError):
        return os.path.basename(os.readlink(SYS / "dev/block" / number)).replace("!", "/")
    return ""


def size_of(number: str) -> int:
    """Return the size in bytes that the kernel has for the device, or 0 if there is no such device."""
    return int(_read_sysfs_value(SYS / "dev/block" / number / "size") or 0) * 512


def is_removed(number: str) -> bool:
    """Return whether the disk under a mount was removed. The kernel keeps the mount, and its table shows nothing."""
    return not number.startswith("0:") and not kernel_device_name(number) and (SYS / "dev/block").is_dir()


def node_path(number: str) -> str:
    """Return the usual path of the device node."""
    return f"{DEV}/{kernel_device_name(number)}"


def holders(number: str) -> tuple[str, ...]:
    """Return the numbers of the devices that are stacked on this one, such as LVM volumes, multipath and RAID."""
    return _device_numbers(SYS / "dev/block" / number / "holders")


def aliases(number: str) -> tuple[str, ...]:
    """Return the numbers of other devices with the same data: other paths to the LUN, and loop devices on it."""
    numbers = set(_paths_to_same_lun(number))
    for loop in (SYS / "block").glob("loop*"):
        backing_file = _read_sysfs_value(loop / "loop/backing_file")
        if backing_file.startswith(f"{DEV}/") and number_of(backing_file) == number:
            numbers.add(_read_sysfs_value(loop / "dev"))
    return tuple(sorted(numbers - {number, ""}))


def is_in_use(number: str) -> bool:
    """Return whether anything on this machine uses the disk, under any of its names.

    Raise ``OSError`` if the device cannot be queried, with ``ENXIO`` if it is gone. This can block on a hung disk.
    """
    return any(_is_device_or_volume_in_use(alias, frozenset()) for alias in (number, *aliases(number)))


def is_claimed(number: str, path: str = "") -> bool:
    """Return whether anything has claimed exactly this device. ``path`` is a device node to try first.

    Raise ``OSError`` as :func:`is_in_use` does.
    """
    with _device_node(number, path) as node:
        try:
            os.close(os.open(node, os.O_RDONLY | os.O_EXCL | os.O_CLOEXEC | os.O_NONBLOCK))
        except OSError as e:
            if e.errno == errno.EBUSY:
                return True
            if e.errno not in _UNCLAIMED_ERRNOS:
                raise
    return False


def _is_device_or_volume_in_use(number: str, seen: frozenset[str]) -> bool:
    """Return whether the device is in use. If a volume manager has claimed it, check its volumes instead."""
    if not is_claimed(number):
        return False
    stacked = [holder for holder in holders(number) if holder not in seen]
    return any(_is_device_or_volume_in_use(holder, seen | {number}) for holder in stacked) if stacked else True


def _paths_to_same_lun(number: str) -> Iterator[str]:
    """Yield the devices with the same WWID, or for a partition, the same partition on those devices."""
    wwid = wwid_of(number)
    if not wwid:
        return
    partition = _read_sysfs_value(SYS / "dev/block" / number / "partition")
    for disk in (SYS / "block").iterdir():
        if _wwid(disk) == wwid:
            parts = disk.iterdir() if partition else [disk]
            yield from (_read_sysfs_value(p / "dev") for p in parts if _read_sysfs_value(p / "partition") == partition)


def wwid_of(number: str) -> str:
    """Return the globally unique ID of the disk, or "" if it has none."""
    return _wwid(disk_directory(number))


def _wwid(disk: Path) -> str:
    wwid = _read_sysfs_value(disk / "device/wwid") or _read_sysfs_value(disk / "wwid")
    return wwid if wwid.startswith(UNIQUE_WWID_PREFIXES) else ""


def disk_directory(number: str) -> Path:
    """Return the sysfs directory of the disk. For a partition, return that of its disk."""
    directory = Path(os.path.realpath(SYS / "dev/block" / number))
    return directory.parent if (directory / "partition").exists() else directory


def _disk_attribute(number: str, attribute: str) -> str:
    return _read_sysfs_value(disk_directory(number) / attribute)


def _device_numbers(directory: Path) -> tuple[str, ...]:
    with suppress(OSError):
        return tuple(sorted(filter(None, (_read_sysfs_value(entry / "dev") for entry in directory.iterdir()))))
    return ()


def _read_sysfs_value(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""


@contextmanager
def _device_node(number: str, path: str = "") -> Iterator[str]:
    """Yield the path of a node for this device number, creating a temporary one if needed. May raise ``OSError``."""
    name = kernel_device_name(number)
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


class WriteHold:
    """The file that keeps DRBD's I/O suspended after it has lost its peer. See :mod:`hasys.model.drbd_fencing`.

    The device is named by its ``major:minor`` number. The file is in memory, so no call waits for a disk.
    """

    def __init__(self, number: str, directory: str = HOLD_DIRECTORY) -> None:
        self._directory, self._path = directory, f"{directory}/{HOLD_PREFIX}{number}"

    def exists(self) -> bool:
        return os.path.exists(self._path)

    def place(self) -> None:
        """Create the hold. Raise ``OSError`` on failure."""
        os.makedirs(self._directory, exist_ok=True)
        os.close(os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644))

    def lift(self) -> None:
        with suppress(FileNotFoundError):
            os.unlink(self._path)
