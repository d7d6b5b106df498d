"""Run a command under a seccomp filter that fails the system calls which an older kernel lacks.

Usage: ``python tests/support/old_kernel.py 5.10 COMMAND...``. The kernel's other behavior stays that of the host.
"""

import ctypes
import errno
import os
import struct
import sys
from typing import NamedTuple


class Kernel(NamedTuple):
    """What a simulated kernel lacks."""

    first_missing_call: int
    """From 424 on, system calls have the same numbers on every architecture, in the order of their introduction."""
    error: int = errno.ENOSYS
    syncfs_hides_errors: bool = False


KERNELS = {
    "5.10": Kernel(441),
    "4.18": Kernel(424, syncfs_hides_errors=True),
    "4.18-with-syncfs-fix": Kernel(424),
    "old-container": Kernel(436, errno.EPERM),  # Older container runtimes deny the calls that they do not know.
}
_SYNCFS = {"x86_64": 306, "aarch64": 267}
_LOAD_NUMBER, _JUMP_IF_EQUAL, _JUMP_IF_AT_LEAST, _RETURN = 0x20, 0x15, 0x35, 0x06
_SKIP_CALL, _ALLOW = 0x00050000, 0x7FFF0000
_PR_SET_SECCOMP, _FILTER = 22, 2


def prefix(kernel: str) -> tuple[str, ...]:
    """Return the arguments that run a command as if on one of ``KERNELS``. It needs root."""
    return sys.executable, "-I", "-S", __file__, kernel


def _install_filter(kernel: Kernel) -> None:
    program = (
        (_LOAD_NUMBER, 0, 0, 0),
        (_JUMP_IF_AT_LEAST, 0, 1, kernel.first_missing_call),
        (_RETURN, 0, 0, _SKIP_CALL | kernel.error),
        (_JUMP_IF_EQUAL, 0, 1, _SYNCFS[os.uname().machine]),
        (_RETURN, 0, 0, _SKIP_CALL if kernel.syncfs_hides_errors else _ALLOW),
        (_RETURN, 0, 0, _ALLOW),
    )
    code = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *step) for step in program))
    header = struct.pack("@HP", len(program), ctypes.addressof(code))
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_SECCOMP, ctypes.c_ulong(_FILTER), header) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


if __name__ == "__main__":
    _install_filter(KERNELS[sys.argv[1]])
    os.execvp(sys.argv[2], sys.argv[2:])
