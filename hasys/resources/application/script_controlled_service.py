"""Run a service that daemonizes and is controlled by start, stop and status scripts."""

import math
import signal
from collections.abc import Callable

import anyio

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.linux import cgroup
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import best_error_line
from hasys.model.service_not_ready_detection import is_temporarily_not_ready
from hasys.model.value_class import value_class
from hasys.resources.application import output_files, process, script_runner
from hasys.resources.application.escaped_processes import Escape, find_escape
from hasys.resources.application.graceful_stop import DEFAULT_STOP_SECONDS, signal_and_wait_for_exit
from hasys.resources.application.service_interface import (
    Service,
    ServiceExit,
    ServicePaths,
    ServiceStatus,
    StartFailed,
    build_command,
)
from hasys.resources.deadline import Deadline, DiskProbe
from hasys.resources.driver import PermanentError, State, TemporaryError
from hasys.util.async_commands import run_abandonable
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2

EXIT_NOT_RUNNING = 7
"""The exit status of a stop script that found nothing to stop (LSB, "Init Script Actions")."""
EXIT_KILLED = 128 + signal.SIGKILL
"""The exit status of a stop script that had to kill the service."""
CLEANUP_TIMEOUT_SECONDS = 5.0
"""The timeout for the cleanup before a start, which may block on a disk."""
MAX_POLL_SECONDS = 1.0
"""The longest interval between status checks of a service that is starting or stopping."""
EXEC_FAILURE_CODES = (126, 127)
"""The exit statuses of a shell that could not run its command. They say nothing about the service."""
RECEIVED = "received"
"""The state in the runtime record while the cgroup holds an incoming migration, which has not been started."""


@value_class
class ScriptConfig:
    """The scripts and timing of a scripted service, from its manifest."""

    start: objects_pb2.Script
    stop: objects_pb2.Script | None
    status: objects_pb2.Script | None
    interval: float
    """The interval in seconds between runs of the status script."""
    start_time: float
    """The time in seconds after a start during which a failed status check is tolerated."""
    cleanup: Callable[[], None] = lambda: None
    """A function that removes files left by a crashed machine that would break the start. It may block."""
    is_database: bool = False
    """Whether the timeouts of a start and a stop begin again while the service works on its data."""


@value_class
class _ScriptFailure:
    """The result of a script that did not succeed."""

    cause: str
    code: int | None
    is_starting: bool

    @property
    def means_stopped(self) -> bool:
        """Whether this result of a status script means that the service is definitely not running."""
        return self.code is not None and self.code not in EXEC_FAILURE_CODES and not self.is_starting


NO_STATUS_SCRIPT = _ScriptFailure("", None, is_starting=False)
"""The status result of a service that has no status script."""


def _starting_message(failure: _ScriptFailure) -> str:
    return msg("application.still_starting", t"waiting for the service to become ready ({failure.cause})")


class ScriptedService(Service):
    """A service that is controlled by scripts.

    The processes that the start script leaves running belong to the service's cgroup. Without a status script, the
    service counts as dead when that cgroup was populated and becomes empty.
    """

    CGROUP_POLL_SECONDS = 0.5
    """The interval between checks of the cgroup when there is no status script."""

    def __init__(self, paths: ServicePaths, config: ScriptConfig) -> None:
        super().__init__(paths)
        self._config = config
        self._had_processes = False
        self._starting_since = 0.0
        self._probe = DiskProbe(paths.cgroup, unless_serving=True) if config.is_database else None

    @property
    def start_command(self) -> process.CommandSpec:
        return build_command(self._config.start, self.paths)

    async def find_escape(self) -> Escape:
        """A script may only change a setting of the machine, but a database that runs has a process somewhere."""
        arguments = self.paths.instance, self.paths.cgroup, self.output_pipe, self.start_command
        return await run_abandonable(find_escape, *arguments, self._config.is_database)

    async def adopt(self) -> bool:
        record = self.paths.load_record()
        self._had_processes = self._has_program()
        return record.get("script") == "started" and self.paths.is_record_current(record)

    def take_over(self, previous: Service) -> None:
        super().take_over(previous)
        self._had_processes = self._has_program()

    def _has_program(self) -> bool:
        return any(map(cgroup.has_program, (str(self.paths.cgroup.path), *self.paths.cgroup.external_paths)))

    # ------------------------------------------------------------ start
    async def start(self) -> None:
        record = self.paths.load_record()
        in_progress = record.get("script") == "starting" and self.paths.is_record_current(
            record
        )  # By an earlier agent.
        async with Deadline(
            duration_field_seconds(self._config.start, "timeout"), self._probe, self.on_progress, self.on_overrun
        ) as deadline:
            if not (in_progress and await self._wait_until_up(deadline)):
                await self._run_start_script(deadline)
        self.paths.save_record(script="started")
        self._had_processes = self._has_program()
        self.started_at = anyio.current_time()
        self.status = ServiceStatus()

    async def _run_start_script(self, deadline: Deadline) -> None:
        record = self.paths.load_record()
        is_received = record.get("script") == RECEIVED and self.paths.is_record_current(record)
        clean = not is_received and await self._stop_leftover_processes()
        with anyio.move_on_after(CLEANUP_TIMEOUT_SECONDS):
            await run_abandonable(self._config.cleanup)
        self.paths.save_record(script="starting")
        try:
            # A start script must not be interrupted with its work half done. Its own timeout bounds it.
            with anyio.CancelScope(shield=True):
                failure = await self._run_script(self._config.start, "start", deadline)
        except HasysError:  # The script never ran.
            self._record_failed_start(clean)
            raise
        if failure is not None and not await self._wait_until_up(deadline):
            if failure.code is None:
                raise StartFailed(
                    msg(
                        "application.start_script_must_exit",
                        t"{failure.cause}; the script must exit once the service is running",
                    )
                )
            self._record_failed_start(clean)
            raise StartFailed(failure.cause, failure.code)

    async def _wait_until_up(self, deadline: Deadline) -> bool:
        """Return whether the service comes up even though the start script is no longer waiting for it.

        For example, pg_ctl gives up after a minute while the database continues its recovery. The service has until
        ``deadline``, as long as the status script reports that it is starting.
        """
        async for _ in Attempts(math.inf, min(self._config.interval, MAX_POLL_SECONDS)):
            # A status script that started at the deadline would exceed the start timeout.
            if self._config.status is None or not self.paths.cgroup.is_populated() or deadline.remaining <= 0:
                break
            failure = await self._run_script(self._config.status, "status")
            if failure is None or not failure.is_starting:
                return failure is None
            self._set_status(State.STARTING, _starting_message(failure))
        return False

    async def _stop_leftover_processes(self) -> bool:
        """Stop whatever remains of an earlier start, and return whether it has certainly stopped."""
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

    # ------------------------------------------------------------ monitoring
    async def wait_for_exit(self) -> ServiceExit:
        while True:
            if self._config.status is None:
                await anyio.sleep(self.CGROUP_POLL_SECONDS)
                if self._had_processes and not self._has_program():
                    return ServiceExit(msg("application.no_processes_left", "all of its processes have exited"))
                continue
            await anyio.sleep(self._config.interval)
            result = await self._run_status_script(self._config.status)
            if result is not None:
                return result

    async def _run_status_script(self, status: objects_pb2.Script) -> ServiceExit | None:
        """Run the status script once. Return the exit if the service has died, or None otherwise."""
        failure = await self._run_script(status, "status")
        if failure is None:
            self._set_status(State.RUNNING)
            return None
        now = anyio.current_time()
        if self.status.state is State.RUNNING or await self._is_recovering():
            self._starting_since = now
        result = self._exit_from_failed_status_check(failure, now)
        if result is None:
            self._set_status(State.STARTING, _starting_message(failure) if failure.is_starting else failure.cause)
        return result

    async def _is_recovering(self) -> bool:
        """Return whether a database that has become unready, as after the crash of one process, works on its data."""
        with anyio.move_on_after(process.LOOKUP_TIMEOUT_SECONDS):
            return self._probe is not None and bool(await self._probe())
        return False

    def _exit_from_failed_status_check(self, failure: _ScriptFailure, now: float) -> ServiceExit | None:
        """Return the exit that a failed status check implies, or None if the service may still be starting."""
        dead = ServiceExit(failure.cause, failure.code)
        if self._had_processes and not self._has_program():
            return dead
        if now < self.started_at + self._config.start_time:
            return None
        if not failure.is_starting:
            return dead
        timeout = duration_field_seconds(self._config.start, "timeout")
        if now < self._starting_since + timeout:
            return None
        return ServiceExit(
            msg(
                "application.start_timeout_exceeded",
                "{cause}; still not ready after the start timeout of {seconds:g} s",
                cause=failure.cause,
                seconds=timeout,
            ),
            failure.code,
        )

    def _set_status(self, state: State, message: str = "") -> None:
        if self.status != ServiceStatus(state, message):
            self.status = ServiceStatus(state, message)
            self.on_change()

    # ------------------------------------------------------------ stop
    async def stop(self, *, force: bool) -> str:
        """Stop the service, and return a description of any problem.

        A stop script may return before the service has exited (apachectl, Tomcat's shutdown.sh). The service then gets
        the rest of the script's timeout, and a signal in case the script never reached it.
        """
        timeout = duration_field_seconds(self._config.stop, "timeout") if self._config.stop else DEFAULT_STOP_SECONDS
        async with Deadline(timeout, None if force else self._probe, self.on_progress, self.on_overrun) as deadline:
            error = "" if force else await self.stop_gracefully(deadline)
            if not force and not error:
                await self._wait_for_shutdown(timeout / 2)
            has_exited = force or await signal_and_wait_for_exit(self.paths.cgroup, signal.SIGTERM, deadline)
        if not has_exited:
            error = error or msg(
                "application.killed_after_timeout",
                "killed because it did not exit within {seconds:g} s",
                seconds=timeout,
            )
        await super().stop(force=True)
        return error

    async def stop_gracefully(self, deadline: Deadline | None = None) -> str:
        record = self.paths.load_record()
        if self._config.stop is None or not record or record.get("script") == RECEIVED:
            return ""
        try:
            failure = await self._run_script(self._config.stop, "stop", deadline)
        except PermanentError as e:
            failure = _ScriptFailure(
                msg("application.script_failed", "{script} script: {cause}", script="stop", cause=e),
                None,
                is_starting=False,
            )
        if failure is None:
            return ""
        if self._has_program() or (self._had_processes and failure.code == EXIT_KILLED):
            return failure.cause  # Any remaining processes are killed.
        if (
            self._had_processes
            or record.get("script") == "failed"
            or failure.code == EXIT_NOT_RUNNING
            or await self._status_script_reports_stopped()
        ):
            return ""
        raise TemporaryError(
            msg("application.no_other_stop_method", t"{failure.cause}; there is no other way to stop the service")
        )

    async def _wait_for_shutdown(self, timeout: float) -> None:
        """Wait while the service still reports that it runs, or while it has processes in an external cgroup.

        A service that is shutting down must not be told a second time. For a virtual machine, a signal to its emulator
        would be a power cut.
        """
        with anyio.move_on_after(timeout):
            while self._config.stop is not None and self.paths.cgroup.is_populated():
                if (
                    not any(map(cgroup.is_populated, self.paths.cgroup.external_paths))
                    and not await self._status_script_reports_running()
                ):
                    return
                await anyio.sleep(min(self._config.interval, MAX_POLL_SECONDS))

    async def _status_script_reports_running(self) -> bool:
        """Return whether the status script reports that the service is running or starting."""
        failure = (
            await self._run_script(self._config.status, "status")
            if self._config.status is not None
            else NO_STATUS_SCRIPT
        )
        return failure is None or failure.is_starting

    async def _status_script_reports_stopped(self) -> bool:
        """Return whether the status script reports that the service is not running."""
        if self._config.status is None:
            return False
        try:
            failure = await self._run_script(self._config.status, "status")
        except HasysError:
            return False
        return failure is not None and failure.means_stopped

    async def _run_script(
        self, script: objects_pb2.Script, name: str, deadline: Deadline | None = None
    ) -> _ScriptFailure | None:
        """Run a script to completion. Return None if it succeeded.

        The processes that the start script leaves running become the service.
        """
        script_cgroup = self.paths.cgroup if name == "start" else self.paths.helper_cgroup
        timeout = duration_field_seconds(script, "timeout")
        if deadline is not None:  # The work before the script does not shorten its time.
            deadline.move_to(anyio.current_time() + timeout)
        offset = output_files.file_size(self.log_file)
        result = await script_runner.run(
            build_command(script, self.paths),
            script_cgroup,
            self.output_pipe,
            deadline or timeout,
            keep_children=name == "start",
        )
        if result.code == 0:
            return None
        text = output_files.tail(self.log_file, offset)  # Redaction would hide the state in "passenger: starting".
        detail = best_error_line(output_files.redacted_tail(self.log_file, offset)) if result.code is not None else ""
        cause = msg("application.script_failed", "{script} script: {cause}", script=name, cause=result.describe(detail))
        is_starting = name == "status" and is_temporarily_not_ready(script.command, result.code, text)
        return _ScriptFailure(cause, result.code, is_starting)
