"""Typed access to functions of the Windows API."""

import ctypes
import sys
from ctypes import wintypes
from typing import Any

assert sys.platform == "win32"

kernel32 = ctypes.WinDLL("kernel32", use_last_error=True)
advapi32 = ctypes.WinDLL("advapi32", use_last_error=True)
POINTER = ctypes.c_void_p


def declare(library: ctypes.WinDLL, name: str, result: Any, *arguments: Any) -> Any:
    """Return a function with its signature. Without one, ctypes would truncate handles to 32 bits."""
    function = library[name]
    function.restype, function.argtypes = result, arguments
    return function


def last_error(path: object = None) -> OSError:
    """Return the error of the last call in this thread."""
    code = ctypes.get_last_error()
    return OSError(None, ctypes.FormatError(code).strip().rstrip("."), None if path is None else str(path), code)


def check(result: Any, path: object = None) -> Any:
    """Return the result of a call, or raise its error if the result is false."""
    if not result:
        raise last_error(path)
    return result


close_handle = declare(kernel32, "CloseHandle", wintypes.BOOL, wintypes.HANDLE)
local_free = declare(kernel32, "LocalFree", POINTER, POINTER)
