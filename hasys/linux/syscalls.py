"""Linux system calls that are missing from a Python built against older system headers, as conda's is."""

import errno
import os
import signal
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any

P_PIDFD = 3
"""The ID type for waitid(2)."""
LOWEST_PRIORITY = 19
"""The nice value for work that should run only when the CPU is otherwise idle, such as a drill."""
_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434
"""These system call numbers are the same on every architecture."""
_MAX_FD = 1 << 20
_MFD_CLOEXEC, _RWF_NOWAIT = 1, 8
_SETSID = "/usr/bin/setsid"
"""The util-linux program. It keeps the PID, because the spawned process is not a process group leader."""


def pidfd_open(pid: int) -> int:
    """Return a descriptor for the process, which never refers to another process even if the PID is reused."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return call_libc("syscall", _PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, signum: int) -> None:
    """Send a signal to exactly that process, or raise ``ProcessLookupError``."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, signum)
    else:
        call_libc("syscall", _PIDFD_SEND_SIGNAL, pidfd, signum, 0, 0)


def memfd_create(name: str) -> int:
    """Create an in-memory file that is freed when its last descriptor is closed."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    return call_libc("memfd_create", name.encode(), _MFD_CLOEXEC)


def copy_range(source_fd: int, target_fd: int, count: int, offset: int) -> int:
    """Copy up to ``count`` bytes to the same offset of another file within the kernel, and return their number.

    XFS and Btrfs share the blocks instead of copying them.
    """
    import ctypes

    source, target = (ctypes.byref(ctypes.c_int64(offset)) for _ in range(2))
    try:
        return call_libc("copy_file_range", source_fd, source, target_fd, target, min(count, 1 << 30), 0)
    except OSError as error:
        if error.errno not in (errno.EXDEV, errno.ENOSYS, errno.EOPNOTSUPP, errno.EINVAL):
            raise
    os.lseek(target_fd, offset, os.SEEK_SET)
    return os.sendfile(target_fd, source_fd, offset, count)


def read_cached(fd: int, buffer: bytearray | memoryview, offset: int) -> int:
    """Read what is in the page cache, and return its length. Raises ``BlockingIOError`` if that needs the disk."""
    if hasattr(os, "RWF_NOWAIT"):
        return os.preadv(fd, (buffer,), offset, os.RWF_NOWAIT)
    import ctypes

    memory = (ctypes.c_char * len(buffer)).from_buffer(buffer)
    return call_libc(
        "preadv2", fd, (ctypes.c_size_t * 2)(ctypes.addressof(memory), len(buffer)), 1, offset, _RWF_NOWAIT
    )


def close_from(first: int) -> None:
    """Close this descriptor and all higher ones.

    Without close_range(2), ``os.closerange`` tries every number, which takes half a second.
    """
    try:
        last = max(map(int, os.listdir("/proc/self/fd")))
    except OSError:
        last = _MAX_FD
    os.closerange(first, last + 1)


def spawn(program: str, command: Sequence[str], environment: Mapping[str, str], **options: Any) -> int:
    """Start a process in a new session with ``os.posix_spawn``."""
    try:
        return os.posix_spawn(program, list(command), environment, setsid=True, **options)
    except NotImplementedError:
        os.stat(program)  # setsid would report a missing program only by its exit status.
        return os.posix_spawn(_SETSID, [_SETSID, program, *command[1:]], environment, **options)


def call_libc(function: str, *arguments: object, filename: str | None = None) -> int:
    """Call a function of the C library and return its result. Raises ``OSError`` if that is negative."""
    import ctypes  # imported lazily because it costs memory

    result = int(_load_function(function)(*(ctypes.c_long(a) if isinstance(a, int) else a for a in arguments)))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), filename)
    return result


@cache
def _load_function(name: str) -> Any:
    import ctypes

    return ctypes.CDLL(None, use_errno=True)[name]
