"""Supervise a service: start it, watch it, restart it in place, and eventually give up."""

import hashlib
from contextlib import nullcontext, suppress
from dataclasses import dataclass

import anyio
from google.protobuf.message import Message

from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError
from hasys.resources import spec_defaults
from hasys.resources.application.deferred_restart import explain_deferral, wait_while_deferred
from hasys.resources.application.escaped_processes import protect_from_logouts
from hasys.resources.application.process import LOOKUP_TIMEOUT_SECONDS
from hasys.resources.application.service_interface import Service, ServiceExit, StartFailed
from hasys.resources.driver import (
    CgroupTarget,
    Driver,
    DriverContext,
    FenceTarget,
    PermanentError,
    State,
    TemporaryError,
)
from hasys.v1 import objects_pb2
lazy from hasys.resources.application.migration import Migrator, Move
lazy from hasys.resources.application.quiescer import Quiescer
lazy from hasys.resources.kind_registration import StartGate

MIN_WORKER_PAUSE_SECONDS = 1.0
STABLE_RUN_SECONDS = 60.0
"""The run time after which earlier failures are forgotten, unless ten times the start time is longer.

The retry limit is meant for a program that does not come up, not for one that dies once a week.
"""


@dataclass(slots=True)
class RestartPolicy:
    """The restart limit and the count of consecutive failures. Durations are in seconds."""

    retries: int
    start_time: float
    backoff: float
    used: int = 0

    @property
    def stable_run_seconds(self) -> float:
        return max(STABLE_RUN_SECONDS, 10 * self.start_time)

    @property
    def restart_count_text(self) -> str:
        """The number of restarts used, as text for a message."""
        return msg(
            "application.restart_count", "{count} restart{en_s}", count=self.used, en_s="" if self.used == 1 else "s"
        )

    def describe_restart(self, cause: str) -> str:
        """Return the message for the restart that :meth:`record_failure` has just allowed."""
        return msg(
            "application.restarting",
            "{cause}; restart {attempt} of {retries}",
            cause=cause,
            attempt=self.used,
            retries=self.retries,
        )

    def describe_giving_up(self, cause: str) -> str:
        """Return the message for a failure after which no retry remains."""
        if not self.retries:
            return cause
        return msg(
            "application.gave_up", "{cause}; gave up after {restarts}", cause=cause, restarts=self.restart_count_text
        )

    def record_failure(self, ran_for: float) -> float | None:
        """Record an exit after ``ran_for`` seconds. Return the delay before a restart, or None if no retries remain.

        The first restart is immediate, and each later one waits for ``backoff``.
        """
        if ran_for >= self.stable_run_seconds:
            self.used = 0
        if self.used >= self.retries:
            return None
        self.used += 1
        return 0.0 if self.used == 1 else self.backoff


class SupervisedDriver(Driver):
    """A driver that keeps a :class:`Service` running."""

    def __init__(
        self,
        context: DriverContext,
        service: Service,
        restart: objects_pb2.Restart,
        migrator: Migrator | None = None,
        *,
        is_worker: bool = False,
        is_success_final: bool = False,
        gate: StartGate | None = None,
        quiescer: Quiescer | None = None,
    ) -> None:
        """Create the driver. A worker that exits with status 0 has not failed, and runs again after the backoff.

        With ``is_success_final``, any other service stays down after that status, as it may be a one-time task.
        """
        super().__init__(context)
        self._is_worker, self._is_success_final = is_worker, is_success_final
        self.migrator = migrator
        self._gate, self._quiescer = gate, quiescer
        self._script_problem = ""
        """Why a package's script could not migrate the data at this start."""
        self._service = service
        self._service.on_change = self._update_condition_from_status
        self._service.on_progress = self.report_progress
        self._service.on_overrun = self.report_overrun
        self._start_time_passed = False
        """Whether the service has stayed up for its start time."""
        self._has_run = False
        self._is_launched = False
        self._escaped = ""
        """A description of the service's processes that a fence cannot reach."""
        self._policy = RestartPolicy(
            retries=spec_defaults.retries(restart),
            start_time=duration_field_seconds(restart, "start_time"),
            backoff=duration_field_seconds(restart, "backoff"),
        )

    @property
    def is_launch_pending(self) -> bool:
        return not self._is_launched

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        cgroup = self._service.paths.cgroup
        return (*map(CgroupTarget, (str(cgroup.path), *cgroup.external_paths)), *self._service.fence_targets())

    async def adopt(self) -> bool:
        return await self._service.adopt() or (
            self.context.is_adopting() and await self._service.is_running_unrecorded()
        )

    async def detach(self) -> None:
        await self._service.detach()

    async def warm_up(self) -> None:
        await self._service.warm_up()

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, SupervisedDriver) and self._service.can_take_over(previous._service)

    def take_over(self, previous: Driver) -> None:
        super().take_over(previous)
        if isinstance(previous, SupervisedDriver):
            self._service.take_over(previous._service)
            if self.migrator and previous.migrator:
                self.migrator.take_over(previous.migrator)

    @property
    def can_migrate(self) -> bool:
        return self._find_move() is not None

    def _find_move(self) -> Move | None:
        is_healthy = self.condition.state in (State.RUNNING, State.STOPPED)  # STOPPED if a new agent has adopted it.
        return self.migrator.find_move() if self.migrator and is_healthy else None

    async def migrate(self) -> None:
        if self.migrator and (move := self._find_move()):
            if self._quiescer:
                await self._quiescer.withdraw()
            await self.migrator.migrate(move)

    async def run(self) -> None:
        if self.context.is_adopting() and not await self._service.adopt() and (error := await self._take_in_place()):
            self.set_state(State.FAILED, error)
            return
        await (self.migrator.supervise_until_migration(self._supervise) if self.migrator else self._supervise())

    async def _take_in_place(self) -> str:
        """Take over the service from another cluster manager. Return why that is not possible, or ""."""
        try:
            if not await self._service.is_running_unrecorded():
                return msg("application.not_running", "the service is not running")
            await self.context.wait_for_permit()
            await self._service.take_in_place()
        except HasysError as e:
            return str(e)
        return ""

    async def _supervise(self) -> None:
        self._policy.used = 0
        running = await self._service.adopt()
        if not running and (earlier_exit := self._exit_before_first_run()):
            running = await self._wait_if_deferred(earlier_exit)
        elif running and await self._service.has_unfinished_start():
            running = False  # If it counted as running, its monitors would restart it in the middle of a recovery.
        self._has_run = True
        if self._gate:
            self._gate.watch(self, self._set_script_problem)
            if not running:
                self._script_problem = ""
                await self._gate.admit(self)
        while True:
            try:
                result = await (self._watch_until_exit() if running else self._start_and_watch())
                while (
                    self._is_worker and result.code == 0 and not (result.stopped_with or explain_deferral(self, result))
                ):
                    self._policy.used = 0
                    await anyio.sleep(max(self._policy.backoff, MIN_WORKER_PAUSE_SECONDS))
                    if not explain_deferral(self, result):
                        result = await self._start_and_watch(is_repetition=True)
            except PermanentError as e:  # A restart cannot fix a missing command or user.
                self.set_state(State.FAILED, str(e))
                return
            if explain_deferral(self, result):
                running = await self._wait_if_deferred(result)
                continue
            if await self._finish_upgrade(has_failed=True):  # The service may have been waiting for its migration.
                running = False
                continue
            if result.stopped_with:
                await self._wait_for_dependencies(result.stopped_with)
                running = await self._wait_if_deferred(result)
                continue
            if self._is_success_final and result.code == 0 and result.may_be_intended:
                self.set_state(State.FAILED, result.cause, exit_code=0)
                return
            ran_for = max(0.0, anyio.current_time() - self._service.started_at)
            delay = self._policy.record_failure(ran_for)
            output_tail = self._service.read_output()
            if delay is None:
                message = self._policy.describe_giving_up(result.cause)
                self.set_state(State.FAILED, message, exit_code=result.code, output=output_tail)
                return
            count = self.condition.restarts + 1
            message = self._policy.describe_restart(result.cause)
            self.set_state(State.STARTING, message, restarts=count, exit_code=result.code, output=output_tail)
            self.context.record_event("ResourceRestarted", message)
            await anyio.sleep(delay)
            running = await self._wait_if_deferred(result)

    async def _finish_upgrade(self, *, has_failed: bool) -> bool:
        """Run the package scripts that have waited for this start, and return whether there were any."""
        problem = await self._gate.finish(self, has_failed=has_failed) if self._gate else None
        if problem is not None:
            self._script_problem = problem
        return problem is not None

    def _set_script_problem(self, problem: str) -> None:
        self._script_problem = problem
        if self.condition.state is State.RUNNING:
            self._update_condition_from_status()

    async def wait_for_repair(self) -> bool:
        return self._gate is not None and await self._gate.wait_for_repair(self)

    async def _wait_for_dependencies(self, names: tuple[str, ...]) -> None:
        message = msg("application.stopped_with", "restarting together with {names}", names=", ".join(names))
        self.set_state(State.STARTING, message)
        self.context.record_event("ResourceRestarted", message)
        await self._service.wait_for_dependencies(names)

    def _exit_before_first_run(self) -> ServiceExit | None:
        """Return an exit if an earlier agent or driver started the service in this epoch, so a start is a restart."""
        paths = self._service.paths
        if (
            self._has_run
            or (self.migrator and self.migrator.has_received)
            or not paths.is_record_current(paths.load_record())
        ):
            return None
        return ServiceExit(msg("application.not_running", "the service is not running"), may_be_intended=True)

    async def _wait_if_deferred(self, result: ServiceExit) -> bool:
        """Wait while the service must not be restarted, and return whether another program has started it."""
        if not explain_deferral(self, result):
            return False
        self._policy.used = 0
        return await wait_while_deferred(self, result, self._service.wait_for_external_start)

    def kill(self) -> None:
        self._service.paths.cgroup.kill()

    async def stop(self, *, force: bool) -> None:
        if self._quiescer:
            await self._quiescer.withdraw(force=force)
        if self.migrator:
            await self.migrator.cancel_transfer()
            force = force or self.migrator.has_received
        error = await self._service.stop(force=force)
        if error:
            self.context.record_event("StopFailed", error)

    async def _start_and_watch(self, *, is_repetition: bool = False) -> ServiceExit:
        """Start the service and wait until it exits or fails to start."""
        if not is_repetition:
            self.set_state(State.STARTING, self.condition.message)
        await self.context.wait_for_permit()
        self._service.started_at = anyio.current_time()
        try:
            await self._service.start()
            if await self._finish_upgrade(has_failed=False):
                await self._service.start()  # A script may have left it stopped.
        except StartFailed as e:
            return ServiceExit(str(e), e.code)
        except PermanentError:
            raise
        except HasysError as e:  # For example, fork failed or an old process will not die.
            return ServiceExit(str(e))
        return await self._watch_until_exit()

    async def _watch_until_exit(self) -> ServiceExit:
        """Wait until the service exits. Report it as running once it has stayed up for its start time."""
        self._start_time_passed, self._is_launched = False, True
        if self.condition.state is State.STARTING:  # An adopted service was not launched, so no connection waits.
            self.context.on_change()
        remaining = self._service.started_at + self._policy.start_time - anyio.current_time()
        if remaining > 0:
            with anyio.move_on_after(remaining):
                return await self._service.wait_for_exit()
            if result := await self._service.find_unnoticed_exit():
                return result
        self._start_time_passed = True
        self._update_condition_from_status(escaped=await self._report_escaped_processes())
        if not self._service.paths.in_drill:  # The next resource need not wait for this.
            await protect_from_logouts(self.context, self._service.paths.cgroup)
        with self._quiescer.offer() if self._quiescer else nullcontext():
            return await self._service.wait_for_exit()

    def _update_condition_from_status(self, **changes: object) -> None:
        """Update the condition from the status that the service reports."""
        status = self._service.status
        parts = self._script_problem, status.message, self._escaped if self._start_time_passed else ""
        state = status.state if self._start_time_passed else State.STARTING
        message = join_texts("; ", filter(None, parts))
        self.set_state(state, message, degraded=status.degraded or bool(parts[0]), **changes)

    async def _report_escaped_processes(self) -> bool | None:
        """Report in advance any process that a fence could not kill, and return whether its escape is evident."""
        # Reading /proc may block for a process whose disk hangs. The previous result then stays stored.
        with anyio.move_on_after(LOOKUP_TIMEOUT_SECONDS), suppress(TemporaryError):
            escape = await self._service.find_escape()
            if escape.message and escape.message != self._escaped:
                self.context.record_event("NotFenceable", escape.message)
            self._escaped = escape.message
            return escape.is_evident
        return self.condition.escaped


def command_fingerprint(message: Message) -> str:
    """Return a hash that changes when the commands change.

    ``message`` must contain only the commands, and no limits, intervals or start order.
    """
    return hashlib.blake2b(message.SerializeToString(deterministic=True), digest_size=8).hexdigest()
