"""Calls of Linux that a Python lacks when it was built with the headers of an older system, as conda's is."""

from __future__ import annotations

import os
import signal
from collections.abc import Mapping, Sequence
from typing import Any

P_PIDFD = 3
"""For waitid(2)."""
LOWEST_PRIORITY = 19
"""The nice value of who runs when nobody else wants to, as a drill does."""
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434
"""The same on every machine."""
_MFD_CLOEXEC = 1
_SETSID = "/usr/bin/setsid"
"""Of util-linux. It keeps the pid, as whoever is spawned leads no group."""


def pidfd_open(pid: int) -> int:
    """A descriptor of this process, which no other can take over."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _call("syscall", _PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, signum: int) -> None:
    """Reaches that process, or raises ProcessLookupError."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, signum)
    else:
        _call("syscall", _PIDFD_SEND_SIGNAL, pidfd, signum, 0, 0)


def memfd_create(name: str) -> int:
    """A file in memory that ends with its last descriptor."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    return _call("memfd_create", name.encode(), _MFD_CLOEXEC)


def spawn(program: str, command: Sequence[str], environment: Mapping[str, str], **options: Any) -> int:
    """``os.posix_spawn`` of a process in a session of its own."""
    try:
        return os.posix_spawn(program, list(command), environment, setsid=True, **options)
    except NotImplementedError:
        return os.posix_spawn(_SETSID, [_SETSID, program, *command[1:]], environment, **options)


def _call(function: str, *arguments: int | bytes) -> int:
    import ctypes  # only where something lacks: it costs memory

    libc = ctypes.CDLL(None, use_errno=True)
    result = int(libc[function](*(ctypes.c_long(a) if isinstance(a, int) else a for a in arguments)))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
