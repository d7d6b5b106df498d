"""Text editors and the encoding of redirected output."""

import shlex

from hasys.portable import IS_WINDOWS

DEFAULT_EDITORS = ("notepad",) if IS_WINDOWS else ("editor", "vim", "nano", "vi")
"""The editors to look for, in this order. On Debian, ``editor`` is the one that the administrator selected."""


def split_command(command: str) -> list[str]:
    """Split a command line that a user wrote. On Windows, a backslash separates directories and escapes nothing."""
    return shlex.split(command.replace("\\", "\\\\") if IS_WINDOWS else command)


def redirected_encoding(current: str) -> str | None:
    """Return the encoding for a standard stream that is a file or a pipe, or None to keep the ``current`` one.

    On Windows, Python uses the system's code page. hasys can read CP949 back, and the shells of Korean Windows expect
    it. Any other code page would replace Korean text in an exported manifest with question marks.
    """
    return "utf-8" if IS_WINDOWS and current.lower() != "cp949" else None
