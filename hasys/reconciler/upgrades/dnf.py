"""Run dnf with the limits that apt has: on the wait for a lock, and on each script that runs without the data."""

import logging
import math
import os
import signal
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from hasys.linux import procfs
from hasys.resources.systemd_unit.upgrades.scripts import KILL_DELAY_SECONDS, describe_incomplete
from hasys.util import commands
from hasys.util.package_holds import find_rpm
from hasys.util.role_lock import ProcessIdentity
from hasys.util.waiting import Attempts

log = logging.getLogger(__name__)

NO_WAIT = "--setopt=exit_on_lock=True"
"""Every command of a :class:`Runner` needs this option. dnf has no timeout for its locks."""
_LOCKED_STATUS = 200
"""See dnf(8)."""
_POLL_SECONDS = 0.2


class Locked(Exception):
    """Another package manager has kept its lock. That says nothing about the command, so no fallback must follow."""


@dataclass(slots=True)
class ScriptLimit:
    """Stops the scriptlets that take too long. To stop dnf itself would leave its transaction half done."""

    seconds: float
    packages: str
    group: str
    _first_seen: dict[ProcessIdentity, float] = field(default_factory=dict)
    _stopped: dict[ProcessIdentity, float] = field(default_factory=dict)
    """For each process that has had SIGTERM, when SIGKILL is due."""

    def enforce(self, command: int, now: float) -> None:
        """rpm has no script to wrap, but it runs each as a child of the process that has the lock."""
        tree = procfs.process_tree(command)
        holders = set(find_rpm()).intersection(tree)
        children = [pid for pid in tree if (stat := procfs.stat(pid)) and stat.parent in holders]
        for script in filter(None, map(ProcessIdentity.of_live_process, children)):
            if script not in self._stopped and now >= self._first_seen.setdefault(script, now) + self.seconds:
                log.warning("%s", describe_incomplete(self.packages, self.group))
                self._signal(script, signal.SIGTERM, now)
        for process, due in list(self._stopped.items()):
            if now >= due and process.alive:
                self._signal(process, signal.SIGKILL, now)

    def _signal(self, root: ProcessIdentity, number: signal.Signals, now: float) -> None:
        for process in list(filter(None, map(ProcessIdentity.of_live_process, procfs.process_tree(root.pid)))):
            self._stopped.setdefault(process, now + KILL_DELAY_SECONDS)
            with suppress(ProcessLookupError):
                os.kill(process.pid, number)


@dataclass(frozen=True, slots=True)
class Runner:
    environment: Mapping[str, str]
    lock_seconds: float
    limit: ScriptLimit | None = None

    def run(self, *argv: str) -> bool:
        """Return whether a command that executes dnf has succeeded. Raises :class:`Locked` and ``OSError``."""
        for _ in Attempts(self.lock_seconds, 1.0):
            # If rpm itself has the lock, dnf fails with the status of any other error.
            if not find_rpm() and (status := self._run_once(argv)) != _LOCKED_STATUS:
                return not status
        raise Locked

    def _run_once(self, argv: tuple[str, ...]) -> int:
        options = commands.Options(environment=self.environment, capture=False)
        with commands.Process(argv, timeout=commands.UNTIL_STALLED, **options) as process:
            if limit := self.limit:
                for _ in Attempts(math.inf, _POLL_SECONDS):
                    if process.poll() is not None:
                        break
                    limit.enforce(process.pid, time.monotonic())
            return process.wait().status
