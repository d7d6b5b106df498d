"""Start a user's program through a system program, so that its mount cannot hold up this process.

``subprocess`` waits until the kernel has loaded the program. If its mount hangs, no timeout applies, and an event
loop that starts the program stops.
"""

import os
import re
import sys
from contextlib import suppress

_LAUNCHER = ("/usr/bin/setpriv", "--")
"""Without options, it only executes the program. Unlike env(1), it accepts a path with an equals sign."""
_SYSTEM_PROGRAM = re.compile(r"/(s?bin|lib(64)?|usr(?!/local/))/")
_INTERPRETER = re.compile(rb"#![ \t]*([^ \t\n\0]+)")
_HEADER_BYTES = 256


def command_for(program: str | os.PathLike[str]) -> list[str]:
    """Return the command that executes ``program``. The call may block on its mount.

    A program that cannot be loaded gets no launcher, so that its start fails with the kernel's error. The launcher
    would pass a file of an unknown format to sh, for which an empty fence agent succeeds.
    """
    path = os.fspath(program)
    if path.startswith("/") and path != sys.executable and not _SYSTEM_PROGRAM.match(os.path.realpath(path)):
        with suppress(OSError):
            if _is_executable(_LAUNCHER[0]) and _is_loadable(path):
                return [*_LAUNCHER, path]
    return [path]


def _is_loadable(path: str) -> bool:
    if not _is_executable(path):
        return False
    with open(path, "rb", buffering=0) as file:
        header = file.read(_HEADER_BYTES)
    script = _INTERPRETER.match(header)
    return _is_executable(os.fsdecode(script[1])) if script else header.startswith(b"\x7fELF")


def _is_executable(path: str) -> bool:
    return os.path.isfile(path) and os.access(path, os.X_OK)
