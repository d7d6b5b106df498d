"""Starts a program in its own cgroup and session, waits for its end, recognises it again after a restart of the agent.

The program is started through ``/bin/sh``, which puts itself into the cgroup before it becomes the program: so nothing
that it forks can be outside, and nothing of Python runs between fork and exec. An agent that dies leaves it running.
"""

from __future__ import annotations

import contextlib
import os
import select
import shutil
import signal
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import anyio
from anyio import to_thread

from hasys import syscalls
from hasys.procfs import started_at, stat
from hasys.resources.accounts import Account, AccountCache
from hasys.resources.cgroup import HUNG_AFTER_SECONDS, Cgroup
from hasys.resources.port import PermanentError, TemporaryError

DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
LAUNCHER_SCRIPT = (
    'echo 0 >"$1" || exit 125; { echo 0 >/proc/self/oom_score_adj; } 2>/dev/null; umask 022; '
    'cd "$2" || exit 124; shift 2; exec "$@"'
)
"""Arguments: cgroup.procs, working directory, command. Runs as root; setpriv then drops to the user. What protects the
agent when memory is short, and its umask, are not the program's."""
LAUNCHER_ERRORS = {
    124: "the working directory cannot be entered",
    125: "the cgroup cannot be joined",
    126: "the command cannot be executed",
    127: "the command was not found",
}
"""Exit statuses that the launcher uses when the program never ran."""
LOOKUP_TIMEOUT_SECONDS = 5.0
"""Seconds that the file system with the working directory and the command may take."""
REAP_TIMEOUT_SECONDS = 5.0
"""Seconds that process 1 may take to reap what was killed."""
_CATCHABLE_SIGNALS = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}


@dataclass(frozen=True, slots=True)
class CommandSpec:
    """What to run and how."""

    argv: tuple[str, ...]
    user: str = "root"
    directory: str = "/"
    environment: Mapping[str, str] = field(default_factory=dict)


_accounts = AccountCache()


async def validate_command(command: CommandSpec) -> Account:
    """Who would run it. Raises :class:`PermanentError` or :class:`TemporaryError` when it cannot be started. Everything that may
    block (a slow user database, a hung network mount) happens here, in threads."""
    account = await _accounts.find(command.user)
    try:
        with anyio.fail_after(LOOKUP_TIMEOUT_SECONDS):
            await to_thread.run_sync(_check_executable, command, abandon_on_cancel=True)
    except TimeoutError:
        raise TemporaryError(
            f"{command.directory} or {command.argv[0]} does not answer within {LOOKUP_TIMEOUT_SECONDS:g} s"
        ) from None
    return account


class Process:
    """A running program, or one that ended. Held by a pidfd: its number cannot come to mean another process."""

    def __init__(self, pid: int, pidfd: int, start_ticks: int) -> None:
        self.pid = pid
        self.start_ticks = start_ticks
        """Start time in clock ticks since boot (/proc/pid/stat field 22)."""
        self.code: int | None = None
        """Once ended: exit status or minus signal; None when it was not our child or still runs."""
        self.exited = False
        self._pidfd = pidfd

    async def wait(self) -> int | None:
        """Wait for the end; may be cancelled and called again. Returns :attr:`code`."""
        if not self.exited:
            await anyio.wait_readable(self._pidfd)
            self._reap()
        return self.code

    def has_exited(self) -> bool:
        """By now? Does not wait."""
        if not self.exited:
            poller = select.poll()
            poller.register(self._pidfd, select.POLLIN)
            if poller.poll(0):
                self._reap()
        return self.exited

    def signal(self, signum: int) -> None:
        """Send a signal; nothing happens when it has ended."""
        if not self.exited:
            try:
                syscalls.pidfd_send_signal(self._pidfd, signum)
            except ProcessLookupError:
                return

    def _reap(self) -> None:
        try:
            result = os.waitid(syscalls.P_PIDFD, self._pidfd, os.WEXITED)
        except ChildProcessError:
            result = None  # adopted: its parent is another process
        if result is not None:
            exited = result.si_code == os.CLD_EXITED
            self.code = result.si_status if exited else -result.si_status
        self.exited = True
        os.close(self._pidfd)


_hung_processes: list[Process] = []
"""Killed, and hanging in the kernel."""


async def reap_killed(killed: Process) -> None:
    """Wait for its end, so that it leaves no corpse. What hangs in the kernel is left to a later call."""
    _hung_processes[:] = [hung for hung in _hung_processes if not hung.has_exited()]
    with anyio.move_on_after(HUNG_AFTER_SECONDS):
        await killed.wait()
    if not killed.exited:
        _hung_processes.append(killed)


async def start(command: CommandSpec, cgroup: Cgroup, output: Path) -> Process:
    """Start a program that prints into a pipe (its path). Raises :class:`PermanentError` or :class:`TemporaryError`."""
    account = await validate_command(command)
    cgroup.create()
    argv = ["/bin/sh", "-c", LAUNCHER_SCRIPT, "hasys-launch", str(cgroup.procs_file), command.directory]
    argv += [*_reset_priority_args(), *_setpriv_args(account), *command.argv]
    try:
        pid = syscalls.spawn(  # returns when the child has become sh: under 1 ms
            argv[0],
            argv,
            _build_environment(command, account),
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, "/dev/null", os.O_RDONLY, 0),
                (os.POSIX_SPAWN_OPEN, 1, str(output), os.O_RDWR, 0),  # reading too: no agent, yet no broken pipe
                (os.POSIX_SPAWN_DUP2, 1, 2),
                *((os.POSIX_SPAWN_CLOSE, fd) for fd in _inheritable_fds()),
            ],
            setsigmask=[],
            setsigdef=_CATCHABLE_SIGNALS,
            scheduler=(os.SCHED_OTHER, os.sched_param(0)),
        )
    except OSError as e:
        raise TemporaryError(f"cannot start {command.argv[0]}: {e.strerror}") from None
    return Process(pid, syscalls.pidfd_open(pid), started_at(pid) or 0)


def adopt(pid: int, start_ticks: int, cgroup: Cgroup) -> Process | None:
    """The process that an earlier agent started, if it is still that one and lives in its cgroup."""
    try:
        pidfd = syscalls.pidfd_open(pid)
    except OSError:
        return None
    # The pidfd is taken first: what is verified now is what it holds.
    if started_at(pid) == start_ticks and pid in cgroup.pids():
        return Process(pid, pidfd, start_ticks)
    os.close(pidfd)
    return None


async def wait_until_reaped(pids: Iterable[int]) -> None:
    """Wait until no corpse of these is left, for :data:`REAP_TIMEOUT_SECONDS` seconds at most. Who looks by its number whether its
    earlier process lives, as mysqld_safe and PostgreSQL do, takes a corpse for it and does not start."""
    deadline, zombies = anyio.current_time() + REAP_TIMEOUT_SECONDS, set(pids)
    while zombies and anyio.current_time() < deadline:
        zombies = {pid for pid in zombies if (info := stat(pid)) and info.state == "Z"}
        await anyio.sleep(0.005 if zombies else 0)


def describe_exit(code: int | None) -> str:
    """How a process ended, in words."""
    if code is None:
        return "ended"
    if code < 0:
        try:
            return f"killed by {signal.Signals(-code).name}"
        except ValueError:
            return f"killed by signal {-code}"
    explanation = f" ({LAUNCHER_ERRORS[code]})" if code in LAUNCHER_ERRORS else ""
    return f"exit status {code}{explanation}"


def parse_signal(text: str) -> int:
    """SIGTERM, TERM or 15. Raises :class:`PermanentError`."""
    try:
        if text.isdecimal():
            return signal.Signals(int(text)).value
        return signal.Signals["SIG" + text.upper().removeprefix("SIG")].value
    except (KeyError, ValueError):
        raise PermanentError(f"stopSignal {text!r} is no signal: use SIGTERM, TERM or 15") from None


def _build_environment(command: CommandSpec, account: Account) -> dict[str, str]:
    base = {"PATH": DEFAULT_PATH, "HOME": account.home, "USER": account.name, "LOGNAME": account.name}
    # the machine's encoding, for file names; its language would change the words that status commands are known by
    locale = os.environ.get("LC_ALL") or os.environ.get("LANG")
    return {**base, **({"LC_CTYPE": locale} if locale else {}), **command.environment}


def _check_executable(command: CommandSpec) -> None:
    """Refuse in clear words what can be known to fail."""
    if not os.path.isdir(command.directory):
        raise PermanentError(f"working directory {command.directory} does not exist on this node")
    name = command.argv[0]
    path = command.environment.get("PATH", DEFAULT_PATH)
    executable = os.path.join(command.directory, name) if "/" in name else shutil.which(name, path=path)
    if executable is None:
        raise PermanentError(
            f"command {name} does not exist on this node in {path}: write its whole path, or PATH in env"
        )
    if not os.path.exists(executable):
        raise PermanentError(f"command {name} does not exist on this node")
    if not os.access(executable, os.X_OK):
        raise PermanentError(f"command {executable} is not executable")
    _check_interpreter(executable)


def _check_interpreter(script: str) -> None:
    """The kernel calls a script "not found" when it means the program that its first line names."""
    try:
        with open(script, "rb") as f:
            first_line = f.readline(256)
    except OSError:
        return  # it may be executed and not read
    if not first_line.startswith(b"#!"):
        return
    if first_line.endswith(b"\r\n"):
        raise PermanentError(f"{script} has the line ends of Windows: sed -i 's/\\r$//' {script}")
    interpreter = os.fsdecode(first_line[2:].split(maxsplit=1)[0]) if first_line[2:].strip() else "/bin/sh"
    if not os.path.exists(interpreter):
        raise PermanentError(f"{script} needs {interpreter}, which does not exist on this node")


def _reset_priority_args() -> list[str]:
    """The words that take the agent's nice value off the program. In a drill everybody stays behind the others."""
    niceness = os.getpriority(os.PRIO_PROCESS, 0)
    return ["nice", "-n", str(-niceness), "--"] if niceness not in (0, syscalls.LOWEST_PRIORITY) else []


def _inheritable_fds() -> list[int]:
    """Descriptors that a program would inherit: whoever started the agent, or a library of it, left them open."""
    fds = []
    for fd in map(int, os.listdir("/proc/self/fd")):
        with contextlib.suppress(OSError):  # the one that listed them
            if fd > 2 and os.get_inheritable(fd):
                fds.append(fd)
    return fds


def _setpriv_args(account: Account) -> list[str]:
    """The words that become the user before the program runs."""
    if account.uid == os.geteuid():
        return []
    groups = f"--groups={','.join(map(str, account.groups))}" if account.groups else "--clear-groups"
    return ["setpriv", f"--reuid={account.uid}", f"--regid={account.gid}", groups, "--"]
