"""Clear the setuid and setgid bits of a file whose data an unprivileged caller has changed."""

import os
import stat as modes

from hasys.directories.protocol.changes import Attributes, AttributesChanged


def clear_setid_bits(fd: int, id: bytes, stat: os.stat_result) -> tuple[AttributesChanged, ...]:
    """Clear the bits that make a program run as its owner or group, and return the resulting change, if any."""
    mode = modes.S_IMODE(stat.st_mode) & ~modes.S_ISUID
    if mode & modes.S_IXGRP:
        mode &= ~modes.S_ISGID
    if mode == modes.S_IMODE(stat.st_mode):
        return ()
    os.fchmod(fd, mode)
    return (AttributesChanged(id, Attributes(mode=mode)),)
