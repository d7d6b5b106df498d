"""A private mount namespace for each process that runs lab tests.

No other process sees the mounts of such a test. Otherwise a namespace that is created meanwhile would copy a mount and
keep its device busy. The mounts also disappear from the host when the process is killed.
"""

import ctypes
import os
from functools import cache

_CLONE_NEWNS = 0x20000
_MS_REC, _MS_SLAVE = 0x4000, 0x80000
_libc = ctypes.CDLL(None, use_errno=True)


@cache
def unshare_mounts() -> None:
    """Move this process into a new mount namespace, once. Call this before the first thread starts.

    Mounts and unmounts on the host still propagate into the namespace. Raises :class:`OSError`.
    """
    for result in (_libc.unshare(_CLONE_NEWNS), _libc.mount(b"none", b"/", None, _MS_REC | _MS_SLAVE, None)):
        if result:
            raise OSError(ctypes.get_errno(), "a mount table of its own")


def has_private_mounts() -> bool:
    """Return whether this process has called :func:`unshare_mounts`."""
    return unshare_mounts.cache_info().currsize > 0


def mount_namespace_id(pid: int | str) -> str:
    """Return the ID of the mount namespace of a process."""
    return os.readlink(f"/proc/{pid}/ns/mnt")
