"""The process of a Windows service. It runs a command, starts it again whenever it exits, and stores its output.

Usage: ``python -I service_host.py LOG COMMAND...``. Only the service control manager can start it.

This script uses the standard library alone. It runs with the base interpreter, because the python.exe of a virtual
environment is a launcher, and the service control manager expects a connection from the process that it started.
"""

import ctypes
import os
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from ctypes import byref, c_size_t, c_uint64, c_void_p
from ctypes.wintypes import DWORD, HANDLE, LPCWSTR
from pathlib import Path

assert sys.platform == "win32"

MAX_LOG_BYTES = 10 * 1024 * 1024
RESTART_DELAY_SECONDS = 2.0

_OWN_PROCESS, _STOPPED, _RUNNING = 0x10, 1, 4
_CONTROL_STOP, _CONTROL_SHUTDOWN, _ACCEPT_STOP_AND_SHUTDOWN = 1, 5, 0x1 | 0x4
_EXTENDED_LIMITS, _KILL_ON_JOB_CLOSE = 9, 0x2000

_kernel32 = ctypes.WinDLL("kernel32", use_last_error=True)
_advapi32 = ctypes.WinDLL("advapi32", use_last_error=True)
_kernel32.CreateJobObjectW.restype = _advapi32.RegisterServiceCtrlHandlerW.restype = HANDLE
_ServiceMain = ctypes.WINFUNCTYPE(None, DWORD, ctypes.POINTER(LPCWSTR))
_ControlHandler = ctypes.WINFUNCTYPE(None, DWORD)


class _ServiceEntry(ctypes.Structure):
    _fields_ = (("name", LPCWSTR), ("main", _ServiceMain))


class _JobLimits(ctypes.Structure):
    """``JOBOBJECT_EXTENDED_LIMIT_INFORMATION``, of which only the flags are used."""

    _fields_ = (
        ("times", c_uint64 * 2),
        ("flags", DWORD),
        ("working_set", c_size_t * 2),
        ("processes", DWORD),
        ("affinity", c_size_t),
        ("classes", DWORD * 2),
        ("io", c_uint64 * 6),
        ("memory", c_size_t * 4),
    )


def _kill_descendants_on_exit() -> None:
    """Put this process into a job that ends with it, so that no orphan keeps the ports after a crash."""
    job, limits = HANDLE(_kernel32.CreateJobObjectW(None, None)), _JobLimits(flags=_KILL_ON_JOB_CLOSE)
    if not (
        _kernel32.SetInformationJobObject(job, _EXTENDED_LIMITS, byref(limits), ctypes.sizeof(limits))
        and _kernel32.AssignProcessToJobObject(job, HANDLE(-1))
    ):
        raise ctypes.WinError(ctypes.get_last_error())


class Service:
    """Runs one command until the service is stopped."""

    def __init__(self, log: Path, command: Sequence[str]) -> None:
        self._log, self._command = log, command
        self._stopping = threading.Event()
        self._starting = threading.Lock()
        self._child: subprocess.Popen[bytes] | None = None
        self._handler = _ControlHandler(self._on_control)  # ctypes does not keep a callback alive.

    def main(self, count: int, arguments: Sequence[str]) -> None:
        handle = c_void_p(_advapi32.RegisterServiceCtrlHandlerW(arguments[0], self._handler))
        _advapi32.SetServiceStatus(handle, (DWORD * 7)(_OWN_PROCESS, _RUNNING, _ACCEPT_STOP_AND_SHUTDOWN))
        try:
            while not self._stopping.is_set():
                self._run_once()
                self._stopping.wait(RESTART_DELAY_SECONDS)
        except BaseException:
            os._exit(1)  # Windows restarts only a service that exits without having reported a stop.
        _advapi32.SetServiceStatus(handle, (DWORD * 7)(_OWN_PROCESS, _STOPPED))

    def _on_control(self, control: int) -> None:
        """Terminate the command. A service has no console for Ctrl-C, and the commands tolerate a crash at any time."""
        if control in (_CONTROL_STOP, _CONTROL_SHUTDOWN):
            with self._starting:
                self._stopping.set()
                if self._child is not None:
                    self._child.kill()

    def _run_once(self) -> None:
        try:
            with self._starting:
                if self._stopping.is_set():
                    return
                child = self._child = subprocess.Popen(
                    self._command,
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.STDOUT,
                    env={**os.environ, "PYTHONIOENCODING": "utf-8", "PYTHONUNBUFFERED": "1"},
                )
        except OSError as error:
            self._report(f"cannot start {self._command[0]}: {error}")
            return
        self._report(f"started process {child.pid}")
        # A descendant can hold the pipe open, so the end of the output does not mark the end of the command.
        threading.Thread(target=self._copy_output, args=(child,), daemon=True).start()
        self._report(f"process {child.pid} exited with status {child.wait()}")

    def _copy_output(self, child: subprocess.Popen[bytes]) -> None:
        assert child.stdout is not None
        with child.stdout:
            for line in child.stdout:
                self._write(line)

    def _report(self, text: str) -> None:
        self._write(f"{time.strftime('%Y-%m-%d %H:%M:%S')} service: {text}\r\n".encode())

    def _write(self, line: bytes) -> None:
        """Append to the log. A full disk, or a viewer that has the file open, must not stop the service."""
        with suppress(OSError):
            if self._log.stat().st_size > MAX_LOG_BYTES:
                self._log.replace(self._log.with_suffix(".old.log"))
        with suppress(OSError), self._log.open("ab") as file:
            file.write(line)


def main() -> None:
    _kill_descendants_on_exit()
    service = Service(Path(sys.argv[1]), sys.argv[2:])
    if not _advapi32.StartServiceCtrlDispatcherW((_ServiceEntry * 2)(_ServiceEntry("", _ServiceMain(service.main)))):
        raise ctypes.WinError(ctypes.get_last_error())


if __name__ == "__main__":
    main()
