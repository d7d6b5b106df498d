"""Find the holders of a file system that are not processes. No unmount succeeds until a user removes them.

Each holder is described in one line, with the command that removes it. The information comes from the kernel's own
lists, which a hung disk cannot block.
"""

import fcntl
import os
import struct
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from hasys.linux.disks import device
from hasys.linux.disks.device import holders, kernel_device_name, number_of
from hasys.linux.disks.mounts_holding_disk import is_below
from hasys.linux.disks.process_holders import stat_link
from hasys.model.coded_messages import msg
from hasys.model.mount_table import Mount

BLOCK = Path("/sys/block")
SWAPS = Path("/proc/swaps")
FSTAB = Path("/etc/fstab")
EXPORTS = Path("/proc/fs/nfsd/exports")
_LOOP_GET_STATUS64 = 0x4C05  # linux/loop.h


def describe_loop_devices(number: str, points: Collection[str]) -> Iterator[str]:
    """Describe each image on the disk that is attached as a loop device."""
    for name in sorted(os.listdir(BLOCK)):
        if name.startswith("loop"):
            image = _backing_file(name)
            if _is_below_any(image, points) and _is_backed_by(name, number):
                yield msg(
                    "disk_holder.loop_device",
                    "{image} on this disk is attached as /dev/{name}: losetup -d /dev/{name}",
                    image=os.path.basename(image),
                    name=name,
                )


def describe_swap_files(number: str, points: Collection[str]) -> Iterator[str]:
    """Describe the swap space on the disk. Writes to a swap file bypass its file system."""
    for path in _first_column(SWAPS):
        if number and _device_number(path) == number:
            yield msg("disk_holder.swap_device", t"the disk is in use as swap: swapoff {path}")
        file = stat_link(path) if _is_below_any(path, points) else None
        if file is not None and (not number or file.device == number):
            yield msg("disk_holder.swap_file", t"{path} is in use as swap: swapoff {path}")


def describe_nfs_exports(points: Collection[str]) -> Iterator[str]:
    """Describe each directory on the disk that the kernel's NFS server exports."""
    for path in _first_column(EXPORTS):
        if not path.startswith("#") and _is_below_any(path, points):
            yield msg("disk_holder.nfs_export", t"{path} is exported by NFS: exportfs -u, then exportfs -f")


def describe_stacked_devices(number: str) -> Iterator[str]:
    """Describe each device that is stacked on this one."""
    for holder in holders(number):
        suffix = f" ({name})" if (name := _mapper_name(holder)) else ""
        yield msg(
            "disk_holder.stacked_device",
            "/dev/{holder}{suffix} is stacked on the disk",
            holder=kernel_device_name(holder),
            suffix=suffix,
        )


def claiming_device(number: str) -> str:
    """Return the path of the device that has claimed this one, such as an LVM or multipath volume, or "" if none."""
    for holder in holders(number):
        name = _mapper_name(holder)
        return f"/dev/mapper/{name}" if name else f"/dev/{kernel_device_name(holder)}"
    return ""


def describe_automatic_mounts(number: str, point: str, table: Iterable[Mount]) -> Iterator[str]:
    """Describe everything on this machine that mounts the disk automatically, at boot or on first access."""
    for line in _read_nonblank_lines(FSTAB):
        source, directory, _, options = (*line.split(), "", "", "", "")[:4]
        option_list = options.split(",")
        if source.startswith("#") or ("noauto" in option_list and "x-systemd.automount" not in option_list):
            continue
        if _unescape(directory).rstrip("/") == point or (number and number_of_fstab_source(source) == number):
            yield msg(
                "disk_holder.in_fstab", "{source} is listed in {path}: remove that line", source=source, path=FSTAB
            )
    if any(m.type == "autofs" and m.point == point for m in table):
        yield msg("disk_holder.automount", "{path} is an automount: stop and disable it", path=point)


def _device_number(path: str) -> str:
    """Return the number of a device under /dev, or "" for any other path, which may be on a hung file server."""
    return number_of(path) if is_below(path, str(device.DEV)) else ""


def number_of_fstab_source(source: str) -> str:
    """Return the number of a device in fstab(5), which may be given by a tag such as ``UUID=``, or ""."""
    tag, equals, value = source.partition("=")
    is_tag = equals and not tag.startswith("/")
    return _device_number(f"/dev/disk/by-{tag.lower()}/{value.strip(chr(34))}" if is_tag else source)


def _mapper_name(number: str) -> str:
    with suppress(OSError):
        return (device.SYS / "dev/block" / number / "dm/name").read_text().strip()
    return ""


def _backing_file(loop: str) -> str:
    try:
        return (BLOCK / loop / "loop/backing_file").read_text(errors="surrogateescape").rstrip("\n")
    except OSError:
        return ""


def _is_backed_by(loop: str, number: str) -> bool:
    """Return whether the loop device's image is on this device.

    The loop device itself is queried, because the same path can name a different file in another machine's view.
    """
    info = bytearray(232)
    try:
        fd = os.open(f"/dev/{loop}", os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
        try:
            fcntl.ioctl(fd, _LOOP_GET_STATUS64, info)
        finally:
            os.close(fd)
    except OSError:
        return True  # cannot be queried, so trust the path
    backing_device = struct.unpack_from("Q", info)[0]
    return f"{os.major(backing_device)}:{os.minor(backing_device)}" == number


def _first_column(file: Path) -> Iterator[str]:
    """Yield the first field of each line after the header."""
    for line in _read_nonblank_lines(file)[1:]:
        yield _unescape(line.split()[0])


def _unescape(field: str) -> str:
    """Replace the octal escapes for spaces that the kernel and fstab(5) use."""
    return field.replace("\\040", " ")


def _read_nonblank_lines(file: Path) -> list[str]:
    try:
        return [line for line in file.read_text(errors="surrogateescape").splitlines() if line.strip()]
    except OSError:
        return []


def _is_below_any(path: str, points: Collection[str]) -> bool:
    return bool(path) and any(is_below(path, point) for point in points)
