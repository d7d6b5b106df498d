"""Find a Btrfs subvolume below a directory, without walking the directory.

A subvolume has inode numbers of its own, so the worker cannot serve it, and the mount table does not show it.
"""

import errno
import fcntl
import os
import struct
from collections.abc import Iterator

_GET_SUBVOL_ROOTREF, _INO_LOOKUP_USER = 0xD000943D, 0xD000943E
_ARGUMENT_BYTES = 4096
_REFERENCE = struct.Struct("=QQ")
_COUNT_OFFSET, _NAME_OFFSET, _PATH_OFFSET = 4088, 16, 272


def find_subvolume(path: str) -> str | None:
    """Return the path of a subvolume below a directory on Btrfs. Raises ``OSError``."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        for subvolume, parent_inode in _list_children(fd):
            argument = bytearray(_REFERENCE.pack(parent_inode, subvolume).ljust(_ARGUMENT_BYTES, b"\0"))
            try:
                fcntl.ioctl(fd, _INO_LOOKUP_USER, argument)
            except PermissionError, FileNotFoundError:  # It is elsewhere in the same subvolume, or was just deleted.
                continue
            parent, name = (bytes(argument[offset:]).partition(b"\0")[0] for offset in (_PATH_OFFSET, _NAME_OFFSET))
            return os.path.join(path, os.fsdecode(parent + name))
        return None
    finally:
        os.close(fd)


def _list_children(fd: int) -> Iterator[tuple[int, int]]:
    """Yield the ID of each subvolume in the one that holds a directory, with the inode of its parent directory."""
    argument, has_more = bytearray(_ARGUMENT_BYTES), True
    while has_more:
        try:
            fcntl.ioctl(fd, _GET_SUBVOL_ROOTREF, argument)
            has_more = False
        except OSError as error:
            if error.errno != errno.EOVERFLOW:  # The kernel has stored where the next call continues.
                raise
        yield from _REFERENCE.iter_unpack(argument[8 : 8 + argument[_COUNT_OFFSET] * _REFERENCE.size])
