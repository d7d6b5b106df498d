"""Run a command under a seccomp filter that fails the system calls which an older kernel lacks, with ENOSYS.

Usage: ``python tests/support/old_kernel.py 5.10 COMMAND...``. The kernel's other behavior stays that of the host.
"""

from __future__ import annotations

import ctypes
import errno
import os
import struct
import sys

FIRST_MISSING_CALL = {"5.10": 441, "5.4": 436, "4.18": 424}
"""From 424 on, system calls have the same numbers on every architecture, in the order of their introduction."""
_LOAD_NUMBER, _JUMP_IF_AT_LEAST, _RETURN = 0x20, 0x35, 0x06
_FAIL, _ALLOW = 0x00050000 | errno.ENOSYS, 0x7FFF0000
_PR_SET_SECCOMP, _FILTER = 22, 2


def prefix(release: str) -> tuple[str, ...]:
    """Return the arguments that run a command with only the system calls of this Linux release. It needs root."""
    return sys.executable, "-I", "-S", __file__, release


def _install_filter(first_missing: int) -> None:
    program = (
        (_LOAD_NUMBER, 0, 0, 0),
        (_JUMP_IF_AT_LEAST, 0, 1, first_missing),
        (_RETURN, 0, 0, _FAIL),
        (_RETURN, 0, 0, _ALLOW),
    )
    code = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *step) for step in program))
    header = struct.pack("@HP", len(program), ctypes.addressof(code))
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_SECCOMP, ctypes.c_ulong(_FILTER), header) < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


if __name__ == "__main__":
    _install_filter(FIRST_MISSING_CALL[sys.argv[1]])
    os.execvp(sys.argv[2], sys.argv[2:])
