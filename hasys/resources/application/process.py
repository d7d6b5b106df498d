"""Start a program in its own cgroup and session, wait for it, and adopt it after an agent restart.

The program is launched through ``/bin/sh``, which joins the cgroup before it executes the program. No child can
therefore start outside the cgroup, and no Python code runs between fork and exec. The program keeps running if the
agent dies.
"""

import contextlib
import errno
import math
import os
import select
import shutil
import signal
import time
from collections.abc import Iterable, Mapping
from dataclasses import field
from pathlib import Path

import anyio

from hasys.linux import syscalls
from hasys.linux.procfs import started_at, stat
from hasys.model.coded_messages import concat, msg
from hasys.model.value_class import value_class
from hasys.resources.application.cgroup import HUNG_AFTER_SECONDS, Cgroup
from hasys.resources.application.os_user_lookup import Account, AccountCache
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.util.async_commands import run_abandonable
from hasys.util.files import open_without_blocking
from hasys.util.systemd import NO_SESSION_VALUE, NO_SESSION_VARIABLE
from hasys.util.waiting import Attempts

DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
LAUNCHER_SCRIPT = (
    'echo 0 >"$1" || exit 125; { read -r hasys_score </proc/self/oom_score_adj; '
    '[ "$hasys_score" = 1000 ] || echo 0 >/proc/self/oom_score_adj; } 2>/dev/null; umask 022; '
    'cd "$2" || exit 124; shift 2; exec "$@"'
)
"""The shell script that launches a program. Its arguments are cgroup.procs, the working directory and the command.

It runs as root, and setpriv then switches to the user. The program inherits neither the agent's OOM protection nor its
umask. It keeps the highest OOM score, so that the kernel ends the programs of a drill before any real one.
"""
LAUNCHER_NAME = "hasys-launch"
"""The ``$0`` of the launcher, by which it is recognized."""
LAUNCHER_ERRORS = {
    124: msg("application.launch_chdir_failed", "cannot enter the working directory"),
    125: msg("application.launch_cgroup_failed", "cannot join the cgroup"),
    126: msg("application.launch_not_executable", "cannot execute the command"),
    127: msg("application.launch_not_found", "command not found"),
}
"""The exit statuses with which the launcher reports that the program never ran."""
LOOKUP_TIMEOUT_SECONDS = 5.0
"""The timeout for the file system that holds the working directory and the executable."""
REAP_TIMEOUT_SECONDS = 5.0
"""The time that PID 1 may take to reap killed processes."""
_CATCHABLE_SIGNALS = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}


@value_class
class CommandSpec:
    """A command line with its user, working directory and environment."""

    argv: tuple[str, ...]
    user: str = "root"
    directory: str = "/"
    environment: Mapping[str, str] = field(default_factory=dict)


_accounts = AccountCache()
_checks: dict[tuple[str, str], dict[object, float]] = {}
"""For each working directory and program, the start times of the checks that have not returned."""


async def validate_command(command: CommandSpec) -> Account:
    """Check that the command can be started, and return the account that it would run as.

    Raise :class:`PermanentError` or :class:`TemporaryError` if it cannot. A silent user database or a hung network
    mount delays this call by a few seconds, and nothing else.
    """
    account = await _accounts.find(command.user)
    key, call = (command.directory, command.argv[0]), object()

    def check() -> None:
        _checks.setdefault(key, {})[call] = time.monotonic()
        try:
            _check_executable(command)
        finally:
            del _checks[key][call]

    try:
        if time.monotonic() - min(_checks.get(key, {}).copy().values(), default=math.inf) > LOOKUP_TIMEOUT_SECONDS:
            raise TimeoutError  # Another thread would hang too.
        with anyio.fail_after(LOOKUP_TIMEOUT_SECONDS):
            await run_abandonable(check, limiter=anyio.CapacityLimiter(1))
    except TimeoutError:
        raise TemporaryError(
            msg(
                "application.path_timeout",
                "access to {directory} or {program} timed out after {seconds:g} s",
                directory=command.directory,
                program=command.argv[0],
                seconds=LOOKUP_TIMEOUT_SECONDS,
            )
        ) from None
    return account


class Process:
    """A running or exited process. It is held by a pidfd, so PID reuse cannot confuse it with another process."""

    def __init__(self, pid: int, pidfd: int, start_ticks: int) -> None:
        self.pid = pid
        self.start_ticks = start_ticks
        """The start time in clock ticks since boot (field 22 of /proc/pid/stat)."""
        self.code: int | None = None
        """The exit status or negated signal number. None while the process runs, or if it was not our child."""
        self.exited = False
        self._pidfd = pidfd
        self._waiters = 0

    async def wait(self) -> int | None:
        """Wait for the process to exit and return :attr:`code`. The call may be cancelled and repeated."""
        if not self.exited:
            self._waiters += 1
            try:
                await anyio.wait_readable(self._pidfd)
                self.has_exited()
            finally:
                self._waiters -= 1
                self._close_if_unused()
        return self.code

    def has_exited(self) -> bool:
        """Return whether the process has exited, without waiting."""
        if not self.exited:
            poller = select.poll()
            poller.register(self._pidfd, select.POLLIN)
            if poller.poll(0):
                self._reap()
        return self.exited

    def signal(self, signum: int) -> None:
        """Send a signal unless the process has exited."""
        if not self.exited:
            try:
                syscalls.pidfd_send_signal(self._pidfd, signum)
            except ProcessLookupError:
                return

    def _reap(self) -> None:
        try:
            result = self._wait_for_status()
        except ChildProcessError:
            result = None  # An adopted process has another parent.
        if result is not None:
            exited = result.si_code == os.CLD_EXITED
            self.code = result.si_status if exited else -result.si_status
        self.exited = True
        self._close_if_unused()

    def _wait_for_status(self) -> os.waitid_result | None:
        try:
            return os.waitid(syscalls.P_PIDFD, self._pidfd, os.WEXITED)
        except OSError as e:
            if e.errno != errno.EINVAL:
                raise
        # The kernel has no P_PIDFD. The PID of a child is not reused until it is reaped, but an adopted one may be.
        info = stat(self.pid)
        is_same = info is not None and self.start_ticks in (0, info.start_time)  # 0: the child exited immediately.
        return os.waitid(os.P_PID, self.pid, os.WEXITED) if is_same else None

    def _close_if_unused(self) -> None:
        """Close the pidfd after the exit, but only when no task waits on it, because its number may be reused."""
        if self.exited and not self._waiters:
            os.close(self._pidfd)


_hung_processes: list[Process] = []
"""Processes that were killed but hang in the kernel."""


async def reap_killed(killed: Process) -> None:
    """Wait for a killed process so that it leaves no zombie. One that hangs in the kernel is left to a later call."""
    _hung_processes[:] = [hung for hung in _hung_processes if not hung.has_exited()]
    with anyio.move_on_after(HUNG_AFTER_SECONDS):
        await killed.wait()
    if not killed.exited:
        _hung_processes.append(killed)


async def start(command: CommandSpec, cgroup: Cgroup, output: Path) -> Process:
    """Start a program whose output goes to the pipe ``output``.

    Raise :class:`PermanentError` or :class:`TemporaryError`.
    """
    account = await validate_command(command)
    cgroup.create()
    argv = ["/bin/sh", "-c", LAUNCHER_SCRIPT, LAUNCHER_NAME, str(cgroup.procs_file), command.directory]
    argv += [*_reset_priority_args(), *account.switch, *command.argv]
    try:
        pid = syscalls.spawn(  # Returns once the child has executed sh, within 1 ms.
            argv[0],
            argv,
            _build_environment(command, account),
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, "/dev/null", os.O_RDONLY, 0),
                (os.POSIX_SPAWN_OPEN, 1, str(output), os.O_RDWR, 0),  # Read-write: no SIGPIPE without an agent.
                (os.POSIX_SPAWN_DUP2, 1, 2),
                *((os.POSIX_SPAWN_CLOSE, fd) for fd in _inheritable_fds()),
            ],
            setsigmask=[],
            setsigdef=_CATCHABLE_SIGNALS,
            scheduler=(os.SCHED_OTHER, os.sched_param(0)),
        )
    except OSError as e:
        raise TemporaryError(
            msg(
                "application.spawn_failed", "cannot start {program}: {error}", program=command.argv[0], error=e.strerror
            )
        ) from None
    return Process(pid, syscalls.pidfd_open(pid), started_at(pid) or 0)


def adopt(pid: int, start_ticks: int, cgroup: Cgroup) -> Process | None:
    """Return the process that an earlier agent started, if the PID still refers to it and it is in its cgroup.

    A launcher that has yet to join the cgroup counts too, because the program would otherwise be started twice.
    """
    try:
        pidfd = syscalls.pidfd_open(pid)
    except OSError:
        return None
    # The pidfd is opened first, so the checks below apply to the process that it holds.
    if started_at(pid) == start_ticks and (is_launching(pid, cgroup) or pid in cgroup.pids()):
        return Process(pid, pidfd, start_ticks)
    os.close(pidfd)
    return None


def is_launching(pid: int, cgroup: Cgroup | None = None) -> bool:
    """Return whether a process may be a launcher that has yet to join ``cgroup``, or any cgroup if that is None.

    :func:`start` does not wait for the launcher to join. Call this function before reading the membership: a launcher
    joins before it executes the program, so in that order it cannot be missed by both checks.
    """
    try:
        command_line = Path(f"/proc/{pid}/cmdline").read_bytes()
    except OSError:
        return False
    if not command_line:  # posix_spawn returns before the kernel has set up the arguments.
        return started_at(pid) is not None
    arguments = f"\0{LAUNCHER_NAME}\0" + (f"{cgroup.procs_file}\0" if cgroup else "")
    return os.fsencode(arguments) in command_line


async def wait_until_reaped(pids: Iterable[int]) -> None:
    """Wait at most :data:`REAP_TIMEOUT_SECONDS` until none of these processes is a zombie.

    Programs such as mysqld_safe and PostgreSQL check by PID whether their previous process is alive. They take a zombie
    for a live process and refuse to start.
    """
    zombies = set(pids)
    async for _ in Attempts(REAP_TIMEOUT_SECONDS, 0.005):
        zombies = {pid for pid in zombies if (info := stat(pid)) and info.state == "Z"}
        if not zombies:
            return


def describe_exit(code: int | None) -> str:
    """Describe how a process exited."""
    if code is None:
        return msg("application.exited", "exited")
    if code < 0:
        try:
            return msg("application.killed_by_signal", "killed by {signal}", signal=signal.Signals(-code).name)
        except ValueError:
            return msg("application.killed_by_signal_number", "killed by signal {number}", number=-code)
    explanation = concat(" (", LAUNCHER_ERRORS[code], ")") if code in LAUNCHER_ERRORS else ""
    return msg("application.exit_status", "exit status {status}", status=code) + explanation


def parse_signal(text: str) -> int:
    """Return the number of a signal written like SIGTERM, TERM or 15. Raise :class:`PermanentError` if it is
    invalid.
    """
    try:
        if text.isdecimal():
            return signal.Signals(int(text)).value
        return signal.Signals["SIG" + text.upper().removeprefix("SIG")].value
    except KeyError, ValueError:
        raise PermanentError(
            msg(
                "application.invalid_stop_signal",
                "stopSignal {value!r} is not a valid signal; use a form such as SIGTERM, TERM or 15",
                value=text,
            )
        ) from None


def _build_environment(command: CommandSpec, account: Account) -> dict[str, str]:
    base = {"PATH": DEFAULT_PATH, "HOME": account.home, "USER": account.name, "LOGNAME": account.name}
    base[NO_SESSION_VARIABLE] = NO_SESSION_VALUE
    # Pass on only the machine's encoding, for file names. Its language would change the output by which status commands
    # are recognized.
    locale = os.environ.get("LC_ALL") or os.environ.get("LANG")
    return {**base, **({"LC_CTYPE": locale} if locale else {}), **command.environment}


def _check_executable(command: CommandSpec) -> None:
    """Raise :class:`PermanentError` with a clear message if the command is certain to fail."""
    if not os.path.isdir(command.directory):
        raise PermanentError(
            msg(
                "application.working_directory_missing",
                t"working directory {command.directory} does not exist on this node",
            )
        )
    name = command.argv[0]
    path = command.environment.get("PATH", DEFAULT_PATH)
    executable = os.path.join(command.directory, name) if "/" in name else shutil.which(name, path=path)
    if executable is None:
        raise PermanentError(
            msg(
                "application.command_not_in_path",
                t"command {name} was not found in {path} on this node; use its absolute path, or set PATH in env",
            )
        )
    if not os.path.exists(executable):
        raise PermanentError(msg("application.command_missing", t"command {name} does not exist on this node"))
    if not os.access(executable, os.X_OK):
        raise PermanentError(
            msg("application.command_not_executable", "command {path} is not executable", path=executable)
        )
    _check_interpreter(executable)


def _check_interpreter(script: str) -> None:
    """Check the shebang line. The kernel reports a script as "not found" when its interpreter is missing."""
    try:
        with open(script, "rb", opener=open_without_blocking) as f:
            first_line = f.readline(256)
    except OSError:
        return  # It may be executable but not readable.
    if not first_line.startswith(b"#!"):
        return
    if first_line.endswith(b"\r\n"):
        raise PermanentError(
            msg(
                "application.script_crlf",
                t"{script} has Windows line endings; convert them with sed -i 's/\\r$//' {script}",
            )
        )
    interpreter = os.fsdecode(first_line[2:].split(maxsplit=1)[0]) if first_line[2:].strip() else "/bin/sh"
    if not os.path.exists(interpreter):
        raise PermanentError(
            msg(
                "application.interpreter_missing",
                t"{script} needs the interpreter {interpreter}, which does not exist on this node",
            )
        )


def _reset_priority_args() -> list[str]:
    """Return the command prefix that undoes the agent's nice value. In a drill, programs keep the lowest priority."""
    niceness = os.getpriority(os.PRIO_PROCESS, 0)
    return ["nice", "-n", str(-niceness), "--"] if niceness not in (0, syscalls.LOWEST_PRIORITY) else []


def _inheritable_fds() -> list[int]:
    """Return the inheritable descriptors that the agent's parent or one of its libraries left open."""
    fds = []
    for fd in map(int, os.listdir("/proc/self/fd")):
        with contextlib.suppress(OSError):  # The descriptor used for the listing is gone.
            if fd > 2 and os.get_inheritable(fd):
                fds.append(fd)
    return fds
