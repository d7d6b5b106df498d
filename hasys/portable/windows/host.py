"""The Windows implementation of :mod:`hasys.portable.host`, which documents the functions."""

import ctypes
import locale
import os
import sys
from ctypes import byref, c_uint64
from ctypes.wintypes import BOOL, DWORD, HANDLE, WORD
from pathlib import Path

from hasys.portable.windows.api import POINTER, close_handle, declare, kernel32

assert sys.platform == "win32"

_QUERY_LIMITED_INFORMATION = 0x1000
_STILL_ACTIVE = 259
_PROCESS_ID = os.urandom(16).hex()

_is_administrator = declare(ctypes.WinDLL("shell32"), "IsUserAnAdmin", BOOL)
_language = declare(kernel32, "GetUserDefaultUILanguage", WORD)
_milliseconds_since_boot = declare(kernel32, "GetTickCount64", c_uint64)
_open_process = declare(kernel32, "OpenProcess", HANDLE, DWORD, BOOL, DWORD)
_exit_status = declare(kernel32, "GetExitCodeProcess", BOOL, HANDLE, POINTER)
_process_times = declare(kernel32, "GetProcessTimes", BOOL, HANDLE, *[POINTER] * 4)


def is_administrator() -> bool:
    return bool(_is_administrator())


def user_config_dir() -> Path:
    return Path(os.environ.get("APPDATA") or Path.home() / "AppData" / "Roaming")


def user_data_dir() -> Path:
    return Path(os.environ.get("LOCALAPPDATA") or Path.home() / "AppData" / "Local")


def user_language() -> str:
    return locale.windows_locale.get(_language(), "")


def boot_id() -> str:
    """Windows has no such ID. Treating each process as a new boot is safe: it trusts no record of an earlier one."""
    return _PROCESS_ID


def seconds_since_boot() -> float:
    return float(_milliseconds_since_boot()) / 1000


def process_start_time(pid: int) -> int | None:
    if not (process := _open_process(_QUERY_LIMITED_INFORMATION, False, pid)):
        return None
    try:
        status, times = DWORD(), [c_uint64() for _ in range(4)]
        is_alive = _exit_status(process, byref(status)) and status.value == _STILL_ACTIVE
        return times[0].value if is_alive and _process_times(process, *map(byref, times)) else None
    finally:
        close_handle(process)


_PROGRAM_DATA = Path(os.environ.get("PROGRAMDATA") or r"C:\ProgramData")
CLUSTERS_DIR = _PROGRAM_DATA / "hasys"
MANAGER_DIR = _PROGRAM_DATA / "hasys-manager"
RUN_DIR = (CLUSTERS_DIR if is_administrator() else user_data_dir() / "hasys") / ".run"
