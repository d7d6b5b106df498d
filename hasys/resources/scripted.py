"""A service that detaches: started, stopped and asked by commands."""

from __future__ import annotations

import signal
from collections.abc import Callable
from dataclasses import dataclass

import anyio
from anyio import to_thread

from hasys import cgroup
from hasys.model.errors import HasysError
from hasys.model.readiness import is_not_ready
from hasys.model.reasons import best_error_line
from hasys.resources import output, process, scripts, settings
from hasys.resources.leaving import DEFAULT_GRACE_SECONDS, terminate
from hasys.resources.port import PermanentError, State, TemporaryError
from hasys.resources.service import Service, ServiceExit, ServicePaths, ServiceStatus, StartFailed, build_command
from hasys.v1 import objects_pb2

EXIT_NOT_RUNNING = 7
"""The exit status of a stop script that found nothing to stop: LSB, init script actions."""
CLEANUP_TIMEOUT_SECONDS = 5.0
"""Seconds that a disk gets for it."""
MAX_POLL_SECONDS = 1.0
"""Most seconds between two questions to a service that comes up."""
EXEC_FAILURE_CODES = (126, 127)
"""Exit statuses of a shell that could not run what it was told: they say nothing of the service."""


@dataclass(frozen=True, slots=True)
class ScriptConfig:
    """What a manifest says of such a service."""

    start: objects_pb2.Script
    stop: objects_pb2.Script | None
    status: objects_pb2.Script | None
    interval: float
    """Seconds between two runs of the status script."""
    start_time: float
    """Seconds after the start for which a bad answer does not count."""
    cleanup: Callable[[], None] = lambda: None
    """Takes away what a dead machine left and the start would stumble over. May block."""


@dataclass(frozen=True, slots=True)
class _ScriptFailure:
    """How a script ended that did not succeed."""

    cause: str
    code: int | None
    is_starting: bool

    @property
    def means_stopped(self) -> bool:
        """As an answer to "does it run?"."""
        return self.code is not None and self.code not in EXEC_FAILURE_CODES and not self.is_starting


NO_STATUS_SCRIPT = _ScriptFailure("", None, is_starting=False)
"""Of a service that nobody can ask."""


def _starting_message(failure: _ScriptFailure) -> str:
    return f"it will serve by itself ({failure.cause})"


class ScriptedService(Service):
    """What the start script leaves running belongs to the service's cgroup; without a status script the service counts
    as dead when that cgroup, once inhabited, is empty."""

    CGROUP_POLL_SECONDS = 0.5
    """Seconds between looks at the cgroup when there is no status script."""

    def __init__(self, paths: ServicePaths, config: ScriptConfig) -> None:
        super().__init__(paths)
        self._config = config
        self._had_processes = False
        self._starting_since = 0.0

    async def adopt(self) -> bool:
        record = self.paths.load_record()
        self._had_processes = self.paths.cgroup.is_populated()
        return record.get("script") == "started" and self.paths.is_current(record)

    def take_over(self, previous: Service) -> None:
        super().take_over(previous)
        self._had_processes = self.paths.cgroup.is_populated()

    # ------------------------------------------------------------ start
    async def start(self) -> None:
        deadline = anyio.current_time() + settings.seconds(self._config.start, "timeout")
        record = self.paths.load_record()
        in_progress = record.get("script") == "starting" and self.paths.is_current(
            record
        )  # begun by an agent that is gone
        if not (in_progress and await self._wait_until_up(deadline)):
            await self._run_start_script(deadline)
        self.paths.save_record(script="started")
        self._had_processes = self.paths.cgroup.is_populated()
        self.started_at = anyio.current_time()
        self.status = ServiceStatus()

    async def _run_start_script(self, deadline: float) -> None:
        clean = await self._stop_remnants()
        with anyio.move_on_after(CLEANUP_TIMEOUT_SECONDS):
            await to_thread.run_sync(self._config.cleanup, abandon_on_cancel=True)
        self.paths.save_record(script="starting")
        try:
            # Not cancelled half way: a start script may have a half-made world to finish. Its own timeout bounds it.
            with anyio.CancelScope(shield=True):
                failure = await self._run_script(self._config.start, "start")
        except HasysError:  # it was never run
            self._record_failed_start(clean)
            raise
        if failure is not None and not await self._wait_until_up(deadline):
            if failure.code is None:
                raise StartFailed(f"{failure.cause}: it must return once the service runs")
            self._record_failed_start(clean)
            raise StartFailed(failure.cause, failure.code)

    async def _wait_until_up(self, deadline: float) -> bool:
        """Does what was started come up without the start script? pg_ctl gives the waiting up after a minute, while the
        database goes on with its recovery. As long as the status says "not yet" it gets the time until ``deadline``."""
        while self._config.status is not None and self.paths.cgroup.is_populated() and anyio.current_time() < deadline:
            failure = await self._run_script(self._config.status, "status")
            if failure is None or not failure.is_starting:
                return failure is None
            self._set_status(State.STARTING, _starting_message(failure))
            await anyio.sleep(min(self._config.interval, MAX_POLL_SECONDS))
        return False

    async def _stop_remnants(self) -> bool:
        """Stop what is left of an earlier start; was it stopped for sure?"""
        stopped, pids = True, self.paths.cgroup.pids()
        try:
            await self.stop_gracefully()
        except TemporaryError:
            stopped = False
        await self.paths.cgroup.destroy()
        await process.wait_until_reaped(pids)
        return stopped

    def _record_failed_start(self, clean: bool) -> None:
        if clean:
            self.paths.save_record(script="failed")

    # ------------------------------------------------------------ watch
    async def wait_for_exit(self) -> ServiceExit:
        while True:
            if self._config.status is None:
                await anyio.sleep(self.CGROUP_POLL_SECONDS)
                if self._had_processes and not self.paths.cgroup.is_populated():
                    return ServiceExit("no process of it is left")
                continue
            await anyio.sleep(self._config.interval)
            result = await self._check_status(self._config.status)
            if result is not None:
                return result

    async def _check_status(self, status: objects_pb2.Script) -> ServiceExit | None:
        """Ask once how it is; an ending when it is over."""
        failure = await self._run_script(status, "status")
        if failure is None:
            self._set_status(State.RUNNING)
            return None
        now = anyio.current_time()
        if self.status.state is State.RUNNING:
            self._starting_since = now
        result = self._evaluate_failure(failure, now)
        if result is None:
            self._set_status(State.STARTING, _starting_message(failure) if failure.is_starting else failure.cause)
        return result

    def _evaluate_failure(self, failure: _ScriptFailure, now: float) -> ServiceExit | None:
        """What a bad answer means; None: it is on its way, as long as its processes live."""
        dead = ServiceExit(failure.cause, failure.code)
        if self._had_processes and not self.paths.cgroup.is_populated():
            return dead
        if now < self.started_at + self._config.start_time:
            return None
        if not failure.is_starting:
            return dead
        timeout = settings.seconds(self._config.start, "timeout")
        if now < self._starting_since + timeout:
            return None
        return ServiceExit(f"{failure.cause}: for longer than {timeout:g} s, which its start may take", failure.code)

    def _set_status(self, state: State, message: str = "") -> None:
        if self.status != ServiceStatus(state, message):
            self.status = ServiceStatus(state, message)
            self.on_change()

    # ------------------------------------------------------------ stop
    async def stop(self, *, force: bool) -> str:
        """A stop script may return before the service has ended (apachectl, Tomcat's shutdown.sh): it gets the rest of
        the script's time, and a signal in case that it was not asked at all."""
        timeout = settings.seconds(self._config.stop, "timeout") if self._config.stop else DEFAULT_GRACE_SECONDS
        deadline = anyio.current_time() + timeout
        error = "" if force else await self.stop_gracefully()
        if not force and not error:
            await self._wait_for_shutdown(timeout / 2)
        if not force and not await terminate(self.paths.cgroup, signal.SIGTERM, deadline - anyio.current_time()):
            error = error or f"did not end within {timeout:g} s: killed"
        await super().stop(force=True)
        return error

    async def stop_gracefully(self) -> str:
        record = self.paths.load_record()
        if self._config.stop is None or not record:
            return ""
        try:
            failure = await self._run_script(self._config.stop, "stop")
        except PermanentError as e:
            failure = _ScriptFailure(f"stop script: {e}", None, is_starting=False)
        if failure is None:
            return ""
        if self.paths.cgroup.is_populated():
            return failure.cause  # what it did not stop is killed
        if (
            self._had_processes
            or record.get("script") == "failed"
            or failure.code == EXIT_NOT_RUNNING
            or await self._reports_stopped()
        ):
            return ""
        raise TemporaryError(f"{failure.cause}; nothing else is known to stop it")

    async def _wait_for_shutdown(self, timeout: float) -> None:
        """Wait while it still says that it runs, or while somebody else runs it: who was asked is not asked twice. A
        signal to the emulator of a virtual machine that shuts down would be a power cut."""
        with anyio.move_on_after(timeout):
            while self._config.stop is not None and self.paths.cgroup.is_populated():
                if (
                    not any(map(cgroup.is_populated, self.paths.cgroup.external_paths))
                    and not await self._reports_running()
                ):
                    return
                await anyio.sleep(min(self._config.interval, MAX_POLL_SECONDS))

    async def _reports_running(self) -> bool:
        """Does the status script say that it runs, or will?"""
        failure = (
            await self._run_script(self._config.status, "status")
            if self._config.status is not None
            else NO_STATUS_SCRIPT
        )
        return failure is None or failure.is_starting

    async def _reports_stopped(self) -> bool:
        """Does the status script say that it does not run?"""
        if self._config.status is None:
            return False
        try:
            failure = await self._run_script(self._config.status, "status")
        except HasysError:
            return False
        return failure is not None and failure.means_stopped

    async def _run_script(self, script: objects_pb2.Script, name: str) -> _ScriptFailure | None:
        """Run a script to its end; None when it succeeded. What the start script leaves running is the service."""
        script_cgroup = self.paths.cgroup if name == "start" else self.paths.helper_cgroup
        timeout = settings.seconds(script, "timeout")
        offset = output.file_size(self.log_file)
        result = await scripts.run(
            build_command(script, self.paths), script_cgroup, self.output_pipe, timeout, keep_children=name == "start"
        )
        if result.code == 0:
            return None
        text = output.tail(self.log_file, offset)
        detail = best_error_line(text) if result.code is not None else ""
        cause = f"{name} script{'' if result.code is None else ':'} {result.cause}{': ' + detail if detail else ''}"
        is_starting = name == "status" and is_not_ready(script.command, result.code, text)
        return _ScriptFailure(cause, result.code, is_starting)
