"""A fork server that starts hasys processes without the cost of starting Python.

The server has imported everything but has not run anything. ``python -m tests.support.fork_server FD`` forks once for
each request on the socket. A request contains the arguments, the environment, the machine to run in, and the
descriptors for standard input, output and error. A forked process behaves as if it had been executed: it has its own
session, command line, environment, signal handlers and descriptors.

Lab machines boot in the same way. A process that exits there is restarted by a real exec, as in production, because the
restart time is part of what the tests assert.
"""

import atexit
import contextlib
import ctypes
import fcntl
import gc
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from functools import cache
from pathlib import Path
from typing import Any, NoReturn, Protocol, TextIO

from hasys.linux import syscalls
from tests import ROOT

_MAX_REQUEST_BYTES = 1 << 17
_PR_SET_PDEATHSIG = 1
"""The prctl option that sets the signal which a process receives when its parent dies, so that none outlives a run."""
_ARGV_PADDING = " " * 400
"""Padding in the fork server's command line that leaves space for the command lines of its children."""
_MACHINE_NAMESPACES = 0x20000 | 0x2000000 | 0x4000000 | 0x20000000 | 0x40000000
"""The flags for the mount, cgroup, UTS, PID and network namespaces."""
_CLONE_NEWNET = 0x40000000
_RESTART_DELAY_SECONDS = 0.2
"""The delay before a process that booted with a machine is restarted, as the machine's init would do."""
_HASYS_ARGS = ["-P", "-m", "hasys"]
"""The interpreter arguments with which hasys starts its own processes."""


@dataclass(frozen=True, slots=True)
class MachineTarget:
    """The lab machine in which a process is to run."""

    init_pid: int
    """The pid of the machine's init process."""
    cgroup: str
    is_boot_process: bool = False
    """Whether the process boots with the machine. If so, it is restarted when it exits, unless /run/halt exists."""


class Process(Protocol):
    """The subset of the ``subprocess.Popen`` interface that the tests use."""

    def poll(self) -> int | None: ...
    def send_signal(self, sig: int) -> None: ...
    def kill(self) -> None: ...
    def wait(self) -> int: ...


class ForkedProcess:
    """A process that is not a child of this one. Its exit status is unknown and is always reported as 0."""

    def __init__(self, pid: int) -> None:
        self._fd = syscalls.pidfd_open(pid)

    def __del__(self) -> None:
        os.close(self._fd)

    def _has_exited(self, timeout: float | None) -> bool:
        return bool(select.select([self._fd], [], [], timeout)[0])

    def poll(self) -> int | None:
        """Return ``None`` while the process is running, and 0 afterwards."""
        return 0 if self._has_exited(0) else None

    def send_signal(self, sig: int) -> None:
        """Send a signal through the pidfd, so that it never reaches another process that has reused the pid."""
        with contextlib.suppress(ProcessLookupError):  # It may exit at any moment.
            syscalls.pidfd_send_signal(self._fd, signal.Signals(sig))

    def kill(self) -> None:
        """Send SIGKILL."""
        self.send_signal(signal.SIGKILL)

    def wait(self) -> int:
        """Wait until the process has exited."""
        self._has_exited(None)
        return 0


class ForkServer:
    """A handle to the fork server process."""

    def __init__(self) -> None:
        self._socket, server_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with server_end:
            argv = [sys.executable, "-m", "tests.support.fork_server", str(server_end.fileno()), _ARGV_PADDING]
            self._process = subprocess.Popen(argv, pass_fds=[server_end.fileno()], cwd=ROOT)
        self._lock = threading.Lock()

    def fork(
        self,
        args: Sequence[str],
        fds: Sequence[int],
        machine: MachineTarget | None = None,
        status_fd: int | None = None,
    ) -> int:
        """Start ``hasys`` with ``args`` and with ``fds`` as its standard input, output and error, and return the pid.

        The exit status is written to ``status_fd``. Inside a machine, the pid is that of the process that waits for
        ``hasys``.
        """
        request = {
            "words": list(args),
            "environment": dict(os.environ),
            "inside": machine and asdict(machine),
            "network": f"/proc/{os.getpid()}/task/{threading.get_native_id()}/ns/net",
        }
        with self._lock:
            socket.send_fds(
                self._socket, [json.dumps(request).encode()], [*fds, *([] if status_fd is None else [status_fd])]
            )
            return int(self._socket.recv(64))

    def start_store(self, config: Path, log: Path) -> ForkedProcess:
        """Start a store with this node.yaml and append its output to ``log``. The store dies with this process."""
        with open(os.devnull) as null, log.open("ab") as log_file:
            fds = [null.fileno(), log_file.fileno(), log_file.fileno()]
            return ForkedProcess(self.fork(["store", "run", "--config", str(config)], fds))

    def close(self) -> None:
        """Stop the fork server, which also kills the processes that it started outside of machines."""
        self._socket.close()
        self._process.wait()


@cache
def shared_fork_server() -> ForkServer:
    """Return the fork server of this process, starting it on first use."""
    server = ForkServer()
    atexit.register(server.close)
    return server


# ---------------------------------------------------------------- the fork server process


def preload() -> None:
    """Import the modules that almost every hasys process needs."""
    import pyroute2  # noqa: F401  # An agent needs it for its first scan of the addresses.

    import hasys.cli.commands.events
    import hasys.cli.commands.init
    import hasys.cli.commands.member
    import hasys.cli.commands.operations
    import hasys.cli.commands.processes
    import hasys.cli.commands.status
    import hasys.cli.main
    import hasys.guard.main
    import hasys.node.certificates.pki
    import hasys.node.certificates.renewal
    import hasys.node.supervision.supervisor
    import hasys.reconciler.kind_loader
    import hasys.reconciler.main
    import hasys.store.main

    hasys.reconciler.kind_loader.import_all_kinds()
    gc.collect()
    gc.freeze()  # The children share these pages.


def boot(args: Sequence[str]) -> NoReturn:
    """Turn this process into hasys, as at machine boot. The first process of each role is forked."""
    syscalls.spawn = _ForkingSpawn()
    _run_hasys(args, dict(os.environ), None)


def main() -> None:
    """Fork once for each request until the client disconnects."""
    preload()
    requests = socket.socket(fileno=int(sys.argv[1]))
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # Let the kernel reap the children.
    while True:
        data, fds, _, _ = socket.recv_fds(requests, _MAX_REQUEST_BYTES, 4, socket.MSG_CMSG_CLOEXEC)
        if not data:
            return
        pid = os.fork()
        if pid == 0:
            requests.close()
            _run_child(json.loads(data), fds)
        requests.send(str(pid).encode())
        for fd in fds:
            os.close(fd)


def _run_child(request: Mapping[str, Any], fds: Sequence[int]) -> NoReturn:
    """Run hasys in this child, or enter a machine and wait for a grandchild that runs hasys there."""
    os.setsid()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    for number, fd in enumerate(fds[:3]):
        os.dup2(fd, number)
    args, environment = request["words"], request["environment"]
    status_fd = fds[3] if len(fds) > 3 else None
    if request["inside"] is None:
        _join_network(request["network"])
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        _run_hasys(args, environment, status_fd)
    machine = MachineTarget(**request["inside"])
    _enter_machine(machine)
    pid = os.fork()
    if pid == 0:
        if machine.is_boot_process:
            syscalls.spawn = _ForkingSpawn()
        _run_hasys(args, environment, status_fd)
    if status_fd is not None:
        os.close(status_fd)
    os.waitpid(pid, 0)
    while machine.is_boot_process and not os.path.exists("/run/halt"):
        time.sleep(_RESTART_DELAY_SECONDS)
        subprocess.run([sys.executable, *_HASYS_ARGS, *args], env=environment, check=False, start_new_session=True)
    os._exit(0)


def _join_network(network: str) -> None:
    """Enter the network namespace of the client, which may be private to a test."""
    with open(network, "rb") as namespace:
        if not os.path.samestat(os.fstat(namespace.fileno()), os.stat("/proc/self/ns/net")):
            _set_namespaces(namespace.fileno(), _CLONE_NEWNET)


def _set_namespaces(fd: int, kinds: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.setns(fd, kinds):
        raise OSError(ctypes.get_errno(), f"setns: {os.strerror(ctypes.get_errno())}")


def _enter_machine(machine: MachineTarget) -> None:
    """Enter the namespaces and the cgroup of a machine. The PID namespace applies only to children."""
    cwd = os.getcwd()
    pidfd = syscalls.pidfd_open(machine.init_pid)
    Path(machine.cgroup, "cgroup.procs").write_text(str(os.getpid()))
    _set_namespaces(pidfd, _MACHINE_NAMESPACES)
    os.close(pidfd)
    os.chdir(cwd)


class _ForkingSpawn:
    """A replacement for ``hasys.linux.syscalls.spawn`` in a supervisor, which forks the first process of each role."""

    def __init__(self) -> None:
        self._real_spawn = syscalls.spawn
        self._forked_roles: set[str] = set()

    def __call__(self, program: str, command: Sequence[str], environment: Mapping[str, str], **options: Any) -> int:
        if list(command[1:4]) != _HASYS_ARGS or command[4] in self._forked_roles or "scheduler" in options:
            return self._real_spawn(program, command, environment, **options)
        self._forked_roles.add(command[4])
        pid = os.fork()
        if pid == 0:
            syscalls.spawn = self._real_spawn
            os.setsid()
            for action, *operands in options["file_actions"]:
                if action == os.POSIX_SPAWN_OPEN:
                    fd, path, flags, mode = operands
                    operands = [os.open(path, flags, mode), fd]
                os.dup2(*operands)
            _run_hasys(command[4:], environment, None)
        return pid


def _run_hasys(args: Sequence[str], environment: Mapping[str, str], status_fd: int | None) -> NoReturn:
    """Do what ``python -m hasys`` does with ``args``, from startup to exit."""
    code = 1
    try:
        gc.freeze()  # Never collect the parent's objects: their descriptors may have new owners.
        _reset_process_state(status_fd)
        os.environ.clear()
        os.environ.update(environment)
        sys.argv = ["hasys", *args]
        _set_command_line([sys.executable, *_HASYS_ARGS, *args])
        sys.stdin, sys.stdout, sys.stderr = map(_open_standard_stream, range(3))
        runpy.run_module("hasys", run_name="__main__")
        code = 0
    except SystemExit as e:
        code = e.code if isinstance(e.code, int) else int(e.code is not None)
    except BaseException:
        traceback.print_exc()
    finally:
        with contextlib.suppress(BaseException):
            threading._shutdown()  # type: ignore[attr-defined]
            atexit._run_exitfuncs()
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(OSError, ValueError):
                stream.flush()
        if status_fd is not None:
            os.write(status_fd, str(code).encode())
        os._exit(code)


def _open_standard_stream(fd: int) -> TextIO:
    """Open a standard stream that never closes its descriptor, because a forked child puts another file there."""
    if fd == 0:
        return open(fd, closefd=False)
    return open(fd, "w", buffering=1 if fd == 2 else -1, errors="backslashreplace" if fd == 2 else None, closefd=False)


def _reset_process_state(status_fd: int | None) -> None:
    """Reset the signal handlers and close the descriptors as exec would."""
    signal.set_wakeup_fd(-1)
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD):
        signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    for fd in map(int, os.listdir("/proc/self/fd")):
        with contextlib.suppress(OSError):  # The descriptor of the listed directory is already closed.
            if fd != status_fd and fcntl.fcntl(fd, fcntl.F_GETFD) & fcntl.FD_CLOEXEC:
                os.close(fd)


def _set_command_line(argv: Sequence[str]) -> None:
    """Overwrite the command line that other processes see. The fork server's padding makes the area large enough."""
    stat_fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    start, end = int(stat_fields[45]), int(stat_fields[46])
    text = b"".join(arg.encode() + b"\0" for arg in argv)
    ctypes.memmove(start, text[: end - start - 1].ljust(end - start, b"\0"), end - start)


if __name__ == "__main__":
    main()
