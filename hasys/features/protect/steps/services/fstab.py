"""Take the mount of a shared disk out of /etc/fstab, and put it back."""

import os
import stat

from hasys.linux.disks import non_process_holders
from hasys.linux.disks.device import aliases, number_of
from hasys.model.service_protection import DataDisk
from hasys.util.files import read_regular, replace_file

MARK = "#moved-to-hasys:"
"""Precedes each line that :func:`disable` has turned into a comment."""


def find_options(point: str, number: str) -> tuple[str, ...] | None:
    """Return the options of the line that mounts a device at a mount point, or None if there is no such line."""
    return next((_options_of(line) for line in _read() if _mounts(line, point, number)), None)


def disable(disk: DataDisk) -> None:
    """Comment out each line with the disk or its mount point. A unit that needs the path overrides even ``noauto``."""
    _write(_read_without(disk))


def enable(disk: DataDisk) -> None:
    """Restore the line that mounts the disk as its group did, or add one. A former Standby may have had another."""
    number = number_of(disk.device)
    if find_options(disk.mount_point, number) == disk.options:
        return
    lines = _read_without(disk)
    for index, line in enumerate(text.removeprefix(MARK) for text in lines):
        if _mounts(line, disk.mount_point, number) and _options_of(line) == disk.options:
            lines[index] = line
            break
    else:
        if lines and not lines[-1].endswith("\n"):
            lines[-1] += "\n"
        lines.append(f"{disk.device} {disk.mount_point} {disk.fs_type} {','.join(disk.options) or 'defaults'} 0 0\n")
    _write(lines)


def _read_without(disk: DataDisk) -> list[str]:
    number = number_of(disk.device)
    return [
        MARK + line if _has_device(line, number) or os.path.normpath(_fields_of(line)[1]) == disk.mount_point else line
        for line in _read()
    ]


def _fields_of(line: str) -> list[str]:
    """Return the source, the mount point, the type and the options. They are empty for a comment."""
    return [*([] if line.lstrip().startswith("#") else line.split()), "", "", "", ""][:4]


def _mounts(line: str, point: str, number: str) -> bool:
    """The device is checked first, because the mount point of another line may be on a file server that hangs."""
    return _has_device(line, number) and os.path.realpath(_fields_of(line)[1]) == point


def _has_device(line: str, number: str) -> bool:
    found = non_process_holders.number_of_fstab_source(_fields_of(line)[0])
    return bool(found and number) and found in (number, *aliases(number))


def _options_of(line: str) -> tuple[str, ...]:
    return tuple(option for option in _fields_of(line)[3].split(",") if option not in ("", "defaults"))


def _read() -> list[str]:
    try:
        return list(map(os.fsdecode, read_regular(non_process_holders.FSTAB, None).splitlines(keepends=True)))
    except FileNotFoundError:
        return []


def _write(lines: list[str]) -> None:
    if lines != _read():
        file = non_process_holders.FSTAB.resolve()
        mode = stat.S_IMODE(file.stat().st_mode) if file.exists() else 0o644
        replace_file(file, os.fsencode("".join(lines)), mode)
