"""``hasys node run``: keeps the processes of a node running, and stops them in the right order.

It holds no authority and no state that matters. When it is killed its children go on; the next one finds them by their
role locks and adopts them. A plain poll loop: no threads, no event loop library, nothing that grows.
"""

from __future__ import annotations

import contextlib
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

from hasys import syscalls
from hasys.cli.ears import NotifyListener
from hasys.cli.tail import LogTail, NonBlockingOutput
from hasys.config import LogConfig
from hasys.notify import ALIVE, LISTEN_FDS_START, READY, STOPPING, Notifier
from hasys.processes import AlreadyRunning, ProcessIdentity, RoleLock

_POLL_SECONDS, _IDLE_POLL_SECONDS = 0.25, 1.0
"""Seconds between looks at the children's output and signs of life; when all is well and nobody sits before it."""

HEALTHY_UPTIME_SECONDS = 10.0
"""A child that lived this long is restarted at once when it ends."""

BACKOFF_SECONDS = (0.0, 0.2, 0.5, 1.0, 2.0, 5.0)
"""Seconds before the first, second ... restart in a row."""

_REALTIME_PRIORITY = 40
"""SCHED_FIFO priority of an urgent role: above ordinary work, below the kernel's own threads."""

_FORCED_STOP_SECONDS = 1.0
"""Seconds that a child gets when there is no time: after the second Ctrl-C, and after SIGKILL."""


@dataclass(frozen=True, slots=True)
class RoleSpec:
    """One process of a node."""

    name: str
    command: Sequence[str]
    stop_grace: float = 5.0
    """Seconds between SIGTERM and SIGKILL."""
    realtime: bool = False
    """It must be back before others even notice: real-time priority from its first instruction, where allowed."""
    vital: bool = False
    """Its signs of life are passed on to whoever started the supervisor."""
    max_restart_delay: float = 5.0
    """Most seconds before it is started again, however often it ended: below what the others forgive its absence."""


@dataclass(frozen=True, slots=True)
class SupervisorConfig:
    """What to run, and what to do before it stops."""

    roles: Sequence[RoleSpec]
    """In start order; they are stopped in reverse."""
    run_dir: Path
    hand_over_command: Sequence[str] = ()
    """A command that gives this node's groups away; empty: nothing to give."""
    hand_over_timeout: float = 3700.0
    """Seconds; the command has its own, shorter bound."""
    log: LogConfig = field(default_factory=LogConfig)
    """How much of what they print is kept in the run directory."""
    on_stopped: dict[str, Callable[[], None]] = field(default_factory=dict)
    """To do once the role of that name has stopped, before the next one is asked to."""


class _Phase(Enum):
    RUNNING = auto()
    HANDING_OVER = auto()
    STOPPING = auto()
    STOPPED = auto()


class _Child:
    """One role: the process that has it now, ours or adopted, and when it is started again."""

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
        """Has the process ended? Its descriptor says so for one system call: this is asked several times a second."""
        return bool(select.select([self.pidfd], [], [], 0)[0])

    def start(self, now: float) -> str:
        """Adopt the process that has the role, or start one. Returns what was done."""
        self._started_at = now
        holder = self.lock.holder()
        if holder and self._adopt(holder):
            return f"adopted pid {holder.pid}"
        output = self.tail.open_for_child()
        try:
            stored_fds, environment = tuple(self.listener.stored_fds.values()), self.listener.environment
            realtime = self.role.realtime
            if realtime and not self.lock.starts():  # since the boot: no lease runs, and everything else starts too
                realtime, environment = False, {**environment, "HASYS_FIRST": "1"}
            pid = _spawn(self.role.command, output, environment, stored_fds, realtime=realtime)
        finally:
            os.close(output)
        self.process, self.pidfd = ProcessIdentity.of_child(pid), syscalls.pidfd_open(pid)
        return f"started pid {pid}"

    def on_exit(self, now: float) -> float:
        """The process is gone. Returns the seconds until the next start."""
        if self.pidfd >= 0:
            os.close(self.pidfd)
        self.pidfd, self.process = -1, None
        self.listener.on_exit()
        self._failures = 0 if now - self._started_at >= HEALTHY_UPTIME_SECONDS else self._failures + 1
        backoff = BACKOFF_SECONDS[min(max(self._failures - 1, 0), len(BACKOFF_SECONDS) - 1)]
        delay = min(backoff, self.role.max_restart_delay)
        self.start_at = now + delay
        return delay

    def send_signal(self, signum: signal.Signals) -> None:
        if self.pidfd >= 0:
            with contextlib.suppress(ProcessLookupError):
                syscalls.pidfd_send_signal(self.pidfd, signum)

    def _adopt(self, process: ProcessIdentity) -> bool:
        try:
            pidfd = syscalls.pidfd_open(process.pid)
        except ProcessLookupError:
            return False
        if not process.alive:  # the pid was reused between reading and opening
            os.close(pidfd)
            return False
        self.process, self.pidfd = process, pidfd
        return True


class Supervisor:
    """Runs a plan until it is told to stop. Use once, from the main thread."""

    def __init__(self, config: SupervisorConfig) -> None:
        self._config = config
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
        """Serve until every child has stopped on request. Raises :class:`AlreadyRunning`."""
        self._lock.acquire()
        self._install_signal_handlers()
        self._children = [
            _Child(role, self._config.run_dir, self._terminal, self._config.log) for role in self._config.roles
        ]
        while self._step(time.monotonic()):
            pass
        self._log("stopped")
        return 0

    def _step(self, now: float) -> bool:
        """Do what is due, then wait for the next event. False when all is done."""
        self._reap(now)
        self._start_due_children(now)
        self._advance_shutdown(now)
        self._forward_notifications(now)
        for child in self._children:
            child.tail.follow()
        if self._phase is _Phase.STOPPED:
            return False
        self._wait_for_event(now)
        return True

    # -- signals and waiting

    def _install_signal_handlers(self) -> None:
        for sock in (self._wakeup_reader, self._wakeup_writer):
            sock.setblocking(False)
        signal.set_wakeup_fd(self._wakeup_writer.fileno(), warn_on_full_buffer=False)
        for signum in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD):
            signal.signal(signum, lambda *_: None)

    def _wait_for_event(self, now: float) -> None:
        poll = select.poll()
        poll.register(self._wakeup_reader, select.POLLIN)
        for child in self._children:
            if child.is_running:
                poll.register(child.pidfd, select.POLLIN)
        timeouts = [c.start_at - now for c in self._children if not c.is_running and self._should_restart]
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
        if signum == signal.SIGINT:
            self._interrupts += 1
            if self._interrupts == 2:
                self._force_stop()
                return
        if signum in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP) and self._phase is _Phase.RUNNING:
            self._begin_shutdown()

    def _forward_notifications(self, now: float) -> None:
        """Pass on to whoever started us what the children say: see :mod:`hasys.cli.ears`."""
        for child in self._children:
            child.listener.receive(now, is_running=child.is_running)
        if not self._ready and self._children and all(child.listener.ready for child in self._children):
            self._ready = True
            self._service_manager.send(READY)
        vital = [child for child in self._children if child.role.vital]
        if (
            self._service_manager.period
            and now >= self._next_keepalive
            and all(child.listener.is_alive(now) for child in vital)
        ):
            self._next_keepalive = now + self._service_manager.period
            self._service_manager.send(ALIVE)

    # -- children

    @property
    def _should_restart(self) -> bool:
        return self._phase in (_Phase.RUNNING, _Phase.HANDING_OVER)

    def _start_due_children(self, now: float) -> None:
        if not self._should_restart:
            return
        for child in self._children:
            if not child.is_running and now >= child.start_at:
                self._log(f"{child.role.name}: {child.start(now)}")

    def _reap(self, now: float) -> None:
        """Collect every ended process: as PID 1 of a container, orphans of others too."""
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
                restart_note = f"; again in {delay:g} s" if delay else ""
                self._log(
                    f"{child.role.name}: pid {pid} ended{_describe_exit(exit_codes.get(pid))}{restart_note * self._should_restart}"
                )

    # -- stopping

    @property
    def _is_forced_stop(self) -> bool:
        return self._interrupts >= 2

    def _begin_shutdown(self) -> None:
        self._service_manager.send(STOPPING)
        if not self._config.hand_over_command:
            self._phase = _Phase.STOPPING
            return
        self._log("stopping: handing the groups over (Ctrl-C again: stop at once)")
        self._phase = _Phase.HANDING_OVER
        self._deadline = time.monotonic() + self._config.hand_over_timeout
        pid = _spawn(self._config.hand_over_command, sys.stderr.fileno(), os.environ)
        self._hand_over_process = ProcessIdentity.of_child(pid)

    def _force_stop(self) -> None:
        self._log("stopping at once")
        if self._hand_over_process:
            _kill(self._hand_over_process)
        self._phase = _Phase.STOPPING
        for child in self._children:
            child.send_signal(signal.SIGTERM)
        self._deadline = time.monotonic() + _FORCED_STOP_SECONDS

    def _advance_shutdown(self, now: float) -> None:
        """One step towards the end: hand over, then one role after the other, the last started first."""
        if self._phase is _Phase.HANDING_OVER:
            if self._hand_over_process and now >= self._deadline:
                _kill(self._hand_over_process)
            if not self._hand_over_process:
                self._phase = _Phase.STOPPING
                self._deadline = 0.0
        if self._phase is _Phase.STOPPING:
            self._stop_next_child(now)

    def _stop_next_child(self, now: float) -> None:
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
            child.tail.follow()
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
    """Start a process in its own session (a terminal's Ctrl-C is for the supervisor alone) with this output, and with
    the descriptors that were kept for it, lowest first."""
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
