"""The supervisor of ``hasys node run``, which keeps a node's processes running and stops them in the right order.

The supervisor makes no cluster decisions and holds no important state. If it is killed, its children keep running, and
the next supervisor finds them by their role locks and adopts them. It is a plain poll loop without threads, an event
loop library, or data structures that grow.
"""

import contextlib
import errno
import math
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path
from typing import Any

from hasys.config import LogConfig, reloading
from hasys.linux import syscalls
from hasys.linux.sd_notify import ALIVE, LISTEN_FDS_START, READY, STOPPING, Notifier
from hasys.node.supervision.child_output_capture import LogTail, NonBlockingOutput
from hasys.node.supervision.sd_notify_listener import NotifyListener
from hasys.util.role_lock import AlreadyRunning, ProcessIdentity, RoleLock

_POLL_SECONDS, _IDLE_POLL_SECONDS = 0.25, 1.0
"""Interval between checks of the children's output and keep-alives.

The longer one applies while all children are healthy and the output is not a terminal.
"""

HEALTHY_UPTIME_SECONDS = 10.0
"""A child that has run for this long is restarted without a delay when it exits."""

BACKOFF_SECONDS = (0.0, 0.2, 0.5, 1.0, 2.0, 5.0)
"""The delays before consecutive restarts. The last one repeats."""

_REALTIME_PRIORITY = 40
"""The SCHED_FIFO priority of a real-time role. It is above ordinary processes and below the kernel's own threads."""

_FORCED_STOP_SECONDS = 1.0
"""The time that a child gets to exit after the second Ctrl-C, and after SIGKILL."""
PROCESS_ENDED = "ended"
"""The word with which the log reports the exit of a child. Tests check that it is absent."""


@dataclass(frozen=True, slots=True)
class RoleSpec:
    """How to run one process of a node."""

    name: str
    command: Sequence[str]
    stop_grace: float = 5.0
    """Seconds between SIGTERM and SIGKILL."""
    realtime: bool = False
    """Start the process with real-time priority where allowed, so that it is back before others notice its absence."""
    vital: bool = False
    """Whether the supervisor's own keep-alives to its service manager depend on this process being alive."""
    max_restart_delay: float = 5.0
    """The upper limit of the restart backoff in seconds.

    It must be below the time for which others tolerate its absence.
    """
    max_silence: float = 30.0
    """Seconds without a keep-alive after which the process counts as hung, and is killed."""
    restart_statuses: Sequence[int] | None = None
    """If set, the process stays down after any other exit status, and after any signal except SIGTERM."""


@dataclass(frozen=True, slots=True)
class SupervisorConfig:
    """The processes that the supervisor runs, and the steps that it takes when stopping."""

    roles: Sequence[RoleSpec]
    """The roles in start order. They are stopped in reverse order."""
    run_dir: Path
    hand_over_command: Sequence[str] = ()
    """The command that moves this node's groups to other nodes, or empty if the node runs no groups."""
    hand_over_timeout: float = 3700.0
    """Time limit for that command in seconds. The command has a shorter limit of its own."""
    log: LogConfig = field(default_factory=LogConfig)
    """How much of the children's output is retained in the run directory."""
    on_stopped: dict[str, Callable[[], None]] = field(default_factory=dict)
    """Callbacks by role name. Each runs after its role has stopped and before the next role is stopped."""


class _Phase(Enum):
    """The stage of the supervisor's life cycle."""

    RUNNING = auto()
    HANDING_OVER = auto()
    STOPPING = auto()
    STOPPED = auto()


class _Child:
    """The state of one role: its current process, whether started or adopted, and the time of its next start."""

    def __init__(self, role: RoleSpec, run_dir: Path, terminal: NonBlockingOutput, log: LogConfig) -> None:
        self.role = role
        self.lock = RoleLock(run_dir, role.name)
        self.tail = LogTail(run_dir / f"{role.name}.log", f"{role.name:5} | ", terminal, log)
        self.listener = NotifyListener(run_dir / f"{role.name}.notify")
        self.process: ProcessIdentity | None = None
        self.pidfd = -1
        self.start_at = 0.0
        self._started_at = 0.0
        self._failures = 0

    @property
    def is_running(self) -> bool:
        return self.process is not None

    @property
    def has_exited(self) -> bool:
        """Whether the process has exited.

        This is checked several times a second, and the pidfd needs only one system call.
        """
        if self.pidfd < 0:
            return self.process is None or not self.process.alive
        return bool(select.select([self.pidfd], [], [], 0)[0])

    def start(self, now: float) -> str:
        """Adopt the process that holds the role lock, or start a new one. Return a description for the log."""
        self._started_at = now
        holder = self.lock.holder()
        if holder and self._adopt(holder):
            return f"adopted pid {holder.pid}"
        output = self.tail.open_for_child()
        try:
            stored_fds, environment = tuple(self.listener.stored_fds.values()), self.listener.child_environment
            realtime = self.role.realtime
            if realtime and not self.lock.read_acquisition_count():  # First start since boot: no lease is at stake yet.
                realtime, environment = False, {**environment, "HASYS_FIRST": "1"}
            pid = _spawn(self.role.command, output, environment, stored_fds, realtime=realtime)
        finally:
            os.close(output)
        self.process, self.pidfd = ProcessIdentity.of_child(pid), _open_pidfd(pid)
        return f"started pid {pid}"

    def on_exit(self, now: float) -> float:
        """Record that the process has exited, and return the delay in seconds until the next start."""
        if self.pidfd >= 0:
            os.close(self.pidfd)
        self.pidfd, self.process = -1, None
        self.listener.on_child_exit()
        self._failures = 0 if now - self._started_at >= HEALTHY_UPTIME_SECONDS else self._failures + 1
        backoff = BACKOFF_SECONDS[min(max(self._failures - 1, 0), len(BACKOFF_SECONDS) - 1)]
        delay = min(backoff, self.role.max_restart_delay)
        self.start_at = now + delay
        return delay

    def send_signal(self, signum: signal.Signals) -> None:
        with contextlib.suppress(ProcessLookupError):
            if self.pidfd >= 0:
                syscalls.pidfd_send_signal(self.pidfd, signum)
            elif self.process is not None and self.process.alive:
                os.kill(self.process.pid, signum)

    def _adopt(self, process: ProcessIdentity) -> bool:
        """Open a pidfd for a process that another supervisor started. Return False if the process is gone."""
        try:
            pidfd = _open_pidfd(process.pid)
        except ProcessLookupError:
            return False
        if not process.alive:  # The pid was reused before the pidfd was opened.
            if pidfd >= 0:
                os.close(pidfd)
            return False
        self.process, self.pidfd = process, pidfd
        return True


def _open_pidfd(pid: int) -> int:
    """Return a pidfd, or -1 on a kernel that has none. A witness may run on such a kernel."""
    try:
        return syscalls.pidfd_open(pid)
    except OSError as e:
        if e.errno not in (errno.ENOSYS, errno.EPERM):  # Old seccomp profiles return EPERM.
            raise
        return -1


class Supervisor:
    """Runs the configured processes until a signal stops it. Use an instance only once, from the main thread."""

    def __init__(self, config: SupervisorConfig, reload: Callable[[], SupervisorConfig] | None = None) -> None:
        """``reload`` returns the configuration to follow after SIGUSR1."""
        self._config, self._load_config = config, reload or (lambda: config)
        self._lock = RoleLock(config.run_dir, "supervisor")
        self._terminal = NonBlockingOutput(sys.stderr.fileno())
        self._children: list[_Child] = []
        self._phase = _Phase.RUNNING
        self._hand_over_process: ProcessIdentity | None = None
        self._deadline = 0.0
        self._wakeup_reader, self._wakeup_writer = socket.socketpair()
        self._interrupts = 0
        self._service_manager = Notifier.from_environment()
        self._ready = False
        self._next_keepalive = 0.0

    def run(self) -> int:
        """Supervise the children until all have stopped on request. Raises :class:`AlreadyRunning`."""
        self._lock.acquire()
        self._install_signal_handlers()
        self._children = [
            _Child(role, self._config.run_dir, self._terminal, self._config.log) for role in self._config.roles
        ]
        while self._run_loop_iteration(time.monotonic()):
            pass
        self._log("stopped")
        return 0

    def _run_loop_iteration(self, now: float) -> bool:
        """Do the work that is due, then wait for the next event. Return False when the supervisor has stopped."""
        self._reap_and_schedule_restarts(now)
        self._start_due_children(now)
        self._advance_shutdown(now)
        self._forward_notifications(now)
        self._kill_hung_children()
        for child in self._children:
            child.tail.print_new_lines_and_rotate()
        if self._phase is _Phase.STOPPED:
            return False
        self._wait_for_event(now)
        return True

    # Signals and waiting

    def _install_signal_handlers(self) -> None:
        for sock in (self._wakeup_reader, self._wakeup_writer):
            sock.setblocking(False)
        signal.set_wakeup_fd(self._wakeup_writer.fileno(), warn_on_full_buffer=False)
        for signum in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD, signal.SIGUSR1):
            signal.signal(signum, lambda *_: None)

    def _wait_for_event(self, now: float) -> None:
        poll = select.poll()
        poll.register(self._wakeup_reader, select.POLLIN)
        for child in self._children:
            if child.pidfd >= 0:
                poll.register(child.pidfd, select.POLLIN)
        timeouts = [c.start_at - now for c in self._children if not c.is_running and self._should_restart_children]
        timeouts += [max(self._next_keepalive - now, _POLL_SECONDS)] if self._service_manager.period else []
        poll.poll(max(0.0, min([_IDLE_POLL_SECONDS if self._is_idle else _POLL_SECONDS, *timeouts])) * 1000 + 1)
        with contextlib.suppress(BlockingIOError):
            for signum in self._wakeup_reader.recv(256):
                self._on_signal(signum)

    @property
    def _is_idle(self) -> bool:
        healthy = self._ready and all(child.is_running for child in self._children)
        return healthy and self._phase is _Phase.RUNNING and not self._terminal.is_terminal

    def _on_signal(self, signum: int) -> None:
        if signum == signal.SIGUSR1 and self._phase is _Phase.RUNNING:
            reloading.run_and_answer(self._config.run_dir, "supervisor", self._reload)
        if signum == signal.SIGINT:
            self._interrupts += 1
            if self._interrupts == 2:
                self._force_stop()
                return
        if signum in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP) and self._phase is _Phase.RUNNING:
            self._begin_shutdown()

    def _forward_notifications(self, now: float) -> None:
        """Forward the children's readiness and keep-alives to the service manager. See
        :mod:`hasys.node.supervision.sd_notify_listener`.
        """
        for child in self._children:
            child.listener.process_notifications(now, is_running=child.is_running)
        if not self._ready and self._children and all(child.listener.ready for child in self._children):
            self._ready = True
            self._service_manager.send(READY)
        vital = [child for child in self._children if child.role.vital]
        if (
            self._service_manager.period
            and now >= self._next_keepalive
            and all(child.listener.is_child_responsive(now) for child in vital)
        ):
            self._next_keepalive = now + self._service_manager.period
            self._service_manager.send(ALIVE)

    # Children

    @property
    def _should_restart_children(self) -> bool:
        return self._phase in (_Phase.RUNNING, _Phase.HANDING_OVER)

    def _reload(self) -> None:
        """Start the roles that were added or may now be restarted, and end those that were removed."""
        config = self._load_config()
        present = {child.role.name: child for child in self._children}
        self._children = [
            present.pop(role.name) if role.name in present else _Child(role, config.run_dir, self._terminal, config.log)
            for role in config.roles
        ]
        self._config = config
        for child, role in zip(self._children, config.roles, strict=True):
            child.role, child.tail.log_settings = role, config.log
            if role.restart_statuses is None:
                child.start_at = 0.0
        for child in present.values():
            child.send_signal(signal.SIGKILL)  # The optional roles have no state.
            child.on_exit(time.monotonic())
            child.listener.close()

    def _start_due_children(self, now: float) -> None:
        if not self._should_restart_children:
            return
        for child in self._children:
            if not child.is_running and now >= child.start_at:
                try:
                    self._log(f"{child.role.name}: {child.start(now)}")
                except OSError as e:  # The disk with the program may have failed, and the guard must continue.
                    self._log(f"{child.role.name}: cannot start: {e}; retrying in {child.on_exit(now):g} s")

    def _kill_hung_children(self) -> None:
        for child in self._children if self._should_restart_children else ():
            if child.process and child.listener.silence >= child.role.max_silence:
                self._log(f"{child.role.name}: pid {child.process.pid} does not respond; killing it")
                child.send_signal(signal.SIGKILL)
                child.listener.ready = False  # A process that waits for a disk can take long to exit.

    def _reap_and_schedule_restarts(self, now: float) -> None:
        """Reap all exited processes and schedule restarts.

        As PID 1 of a container, this also reaps unrelated orphans.
        """
        exit_codes = {}
        with contextlib.suppress(ChildProcessError):
            while (waited := os.waitpid(-1, os.WNOHANG))[0]:
                exit_codes[waited[0]] = os.waitstatus_to_exitcode(waited[1])
        if self._hand_over_process and not self._hand_over_process.alive:
            self._hand_over_process = None
        for child in self._children:
            if child.process and child.has_exited:
                pid = child.process.pid
                delay = child.on_exit(now)
                restart_note = f"; restarting in {delay:g} s" if delay else ""
                statuses = child.role.restart_statuses
                if statuses is not None and exit_codes.get(pid) not in (None, -signal.SIGTERM, *statuses):
                    child.start_at, restart_note = math.inf, "; not restarting, because autoRestart is false"
                self._log(
                    f"{child.role.name}: pid {pid} "
                    f"{PROCESS_ENDED}{_describe_exit(exit_codes.get(pid))}"
                    f"{restart_note * self._should_restart_children}"
                )

    # Stopping

    @property
    def _is_forced_stop(self) -> bool:
        return self._interrupts >= 2

    def _begin_shutdown(self) -> None:
        self._service_manager.send(STOPPING)
        if not self._config.hand_over_command:
            self._phase = _Phase.STOPPING
            return
        self._log("stopping: handing over the groups (press Ctrl-C again to stop immediately)")
        self._phase = _Phase.HANDING_OVER
        self._deadline = time.monotonic() + self._config.hand_over_timeout
        pid = _spawn(self._config.hand_over_command, sys.stderr.fileno(), os.environ)
        self._hand_over_process = ProcessIdentity.of_child(pid)

    def _force_stop(self) -> None:
        self._log("stopping immediately")
        if self._hand_over_process:
            _kill(self._hand_over_process)
        self._phase = _Phase.STOPPING
        for child in self._children:
            child.send_signal(signal.SIGTERM)
        self._deadline = time.monotonic() + _FORCED_STOP_SECONDS

    def _advance_shutdown(self, now: float) -> None:
        """Take the next step of the shutdown: finish the hand-over, then stop the roles in reverse start order."""
        if self._phase is _Phase.HANDING_OVER:
            if self._hand_over_process and now >= self._deadline:
                _kill(self._hand_over_process)
            if not self._hand_over_process:
                self._phase = _Phase.STOPPING
                self._deadline = 0.0
        if self._phase is _Phase.STOPPING:
            self._stop_next_child(now)

    def _stop_next_child(self, now: float) -> None:
        """Stop the last remaining child with SIGTERM, and with SIGKILL once its grace period has expired."""
        while self._children:
            child = self._children[-1]
            if child.is_running:
                if not self._deadline:
                    child.send_signal(signal.SIGTERM)
                    self._deadline = now + child.role.stop_grace
                elif now >= self._deadline:
                    self._log(f"{child.role.name}: did not stop in time, killed")
                    child.send_signal(signal.SIGKILL)
                    self._deadline = now + _FORCED_STOP_SECONDS
                return
            child.tail.print_new_lines_and_rotate()
            child.listener.close()
            self._children.pop()
            self._config.on_stopped.get(child.role.name, lambda: None)()
            self._deadline = self._deadline if self._is_forced_stop else 0.0
        self._phase = _Phase.STOPPED

    def _log(self, text: str) -> None:
        if self._terminal.is_writable:
            self._terminal.print(f"node  | {text}\n".encode())


def _spawn(
    command: Sequence[str],
    output: int,
    environment: Mapping[str, str],
    stored_fds: Sequence[int] = (),
    *,
    realtime: bool = False,
) -> int:
    """Start a process with the given output and stored descriptors, which must be in ascending order.

    The process gets its own session, so that Ctrl-C on the terminal reaches only the supervisor.
    """
    actions = [
        (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
        (os.POSIX_SPAWN_DUP2, output, 1),
        (os.POSIX_SPAWN_DUP2, output, 2),
        *((os.POSIX_SPAWN_DUP2, fd, target_fd) for target_fd, fd in enumerate(stored_fds, LISTEN_FDS_START)),
    ]

    def start(**options: Any) -> int:
        return syscalls.spawn(
            command[0], command, environment, file_actions=actions, setsigdef=[signal.SIGPIPE], **options
        )

    if realtime:
        with contextlib.suppress(PermissionError):
            return start(scheduler=(os.SCHED_FIFO, os.sched_param(_REALTIME_PRIORITY)))
    return start()


def _kill(process: ProcessIdentity) -> None:
    if process.alive:
        os.kill(process.pid, signal.SIGKILL)


def _describe_exit(status: int | None) -> str:
    if status is None:
        return ""
    return f" by {signal.Signals(-status).name}" if status < 0 else f" with status {status}"


__all__ = ["AlreadyRunning", "RoleSpec", "Supervisor", "SupervisorConfig"]
