"""Install, start and remove a Windows service that runs a hasys command. Errors are :class:`OSError`."""

import ctypes
import errno
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from ctypes import byref
from ctypes.wintypes import BOOL, DWORD, HANDLE, LPCWSTR
from pathlib import Path

from hasys.portable.windows.api import POINTER, advapi32, check, declare

assert sys.platform == "win32"

STOP_TIMEOUT_SECONDS = 30.0

_MANAGER_ACCESS, _SERVICE_ACCESS = 0x1 | 0x2, 0xF01FF
_OWN_PROCESS, _AUTOMATIC_START, _LOG_ERRORS = 0x10, 2, 1
_FAILURE_ACTIONS, _RESTART, _RESTART_DELAY_MS = 2, 1, 2000
_CONTROL_STOP, _STOPPED = 1, 1
_NO_SUCH_SERVICE = 1060

_open_manager = declare(advapi32, "OpenSCManagerW", HANDLE, LPCWSTR, LPCWSTR, DWORD)
_open_service = declare(advapi32, "OpenServiceW", HANDLE, HANDLE, LPCWSTR, DWORD)
_create = declare(advapi32, "CreateServiceW", HANDLE, HANDLE, LPCWSTR, LPCWSTR, *[DWORD] * 4, *[LPCWSTR] * 6)
_reconfigure = declare(advapi32, "ChangeServiceConfigW", BOOL, HANDLE, *[DWORD] * 3, *[LPCWSTR] * 7)
_set_option = declare(advapi32, "ChangeServiceConfig2W", BOOL, HANDLE, DWORD, POINTER)
_start = declare(advapi32, "StartServiceW", BOOL, HANDLE, DWORD, POINTER)
_control = declare(advapi32, "ControlService", BOOL, HANDLE, DWORD, POINTER)
_query = declare(advapi32, "QueryServiceStatus", BOOL, HANDLE, POINTER)
_delete = declare(advapi32, "DeleteService", BOOL, HANDLE)
_close = declare(advapi32, "CloseServiceHandle", BOOL, HANDLE)


class _FailureActions(ctypes.Structure):
    _fields_ = (
        ("reset_seconds", DWORD),
        ("reboot_message", LPCWSTR),
        ("command", LPCWSTR),
        ("count", DWORD),
        ("actions", POINTER),
    )


@contextmanager
def _closing(handle: int | None, name: str) -> Iterator[int]:
    valid_handle = check(handle, name)
    try:
        yield valid_handle
    finally:
        _close(valid_handle)


def command_line(arguments: Sequence[str], log: Path) -> str:
    """Return the command line of a service that runs ``hasys ARGUMENTS`` with this installation."""
    host = [getattr(sys, "_base_executable", sys.executable), "-I", str(Path(__file__).with_name("service_host.py"))]
    return subprocess.list2cmdline([*host, str(log), sys.executable, "-P", "-m", "hasys", *arguments])


def install(name: str, title: str, arguments: Sequence[str], log: Path) -> None:
    """Create or update a service that starts at boot and after a crash, and start or restart it."""
    settings = (_OWN_PROCESS, _AUTOMATIC_START, _LOG_ERRORS, command_line(arguments, log), *[None] * 5)
    with _closing(_open_manager(None, None, _MANAGER_ACCESS), name) as manager:
        existing = _open_service(manager, name, _SERVICE_ACCESS)
        with _closing(existing or _create(manager, name, title, _SERVICE_ACCESS, *settings), name) as service:
            if existing:
                check(_reconfigure(service, *settings, title), name)
                _stop(service, name)
            restart = (DWORD * 2)(_RESTART, _RESTART_DELAY_MS)  # Windows repeats the last action for later failures.
            actions = _FailureActions(0, None, None, 1, ctypes.addressof(restart))
            check(_set_option(service, _FAILURE_ACTIONS, byref(actions)), name)
            check(_start(service, 0, None), name)


def remove(name: str) -> bool:
    """Stop and delete a service. Return False if it does not exist."""
    with _closing(_open_manager(None, None, _MANAGER_ACCESS), name) as manager:
        handle = _open_service(manager, name, _SERVICE_ACCESS)
        if not handle and ctypes.get_last_error() == _NO_SUCH_SERVICE:
            return False
        with _closing(handle, name) as service:
            _stop(service, name)
            check(_delete(service), name)
    return True


def _stop(service: int, name: str) -> None:
    status, deadline = (DWORD * 7)(), time.monotonic() + STOP_TIMEOUT_SECONDS
    while check(_query(service, status), name) and status[1] != _STOPPED:
        if time.monotonic() > deadline:
            raise TimeoutError(errno.ETIMEDOUT, "the service did not stop", name)
        _control(service, _CONTROL_STOP, status)  # This fails while the service is starting or already stopping.
        time.sleep(0.1)
