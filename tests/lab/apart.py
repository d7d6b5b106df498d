"""A mount table of its own for each process that runs tests of the lab.

What such a test mounts is then seen by no other process: a namespace that begins meanwhile would copy the mount, and
keep its device in use. And nothing stays mounted on the machine when the process is killed.
"""

from __future__ import annotations

import ctypes
import os

_CLONE_NEWNS = 0x20000
_MS_REC, _MS_SLAVE = 0x4000, 0x80000
_libc = ctypes.CDLL(None, use_errno=True)


def unshare_mounts() -> None:
    """From now on; call it before the first thread starts. What the machine mounts and unmounts is still followed.

    Raises :class:`OSError`.
    """
    for result in (_libc.unshare(_CLONE_NEWNS), _libc.mount(b"none", b"/", None, _MS_REC | _MS_SLAVE, None)):
        if result:
            raise OSError(ctypes.get_errno(), "a mount table of its own")


def mount_namespace_id(pid: int | str) -> str:
    """Processes with one answer see one table."""
    return os.readlink(f"/proc/{pid}/ns/mnt")
