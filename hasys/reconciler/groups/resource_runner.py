"""Run the driver of one resource in a background task."""

import logging
from collections.abc import Iterable

import anyio
from anyio.abc import TaskGroup

from hasys.api.schema.kinds import Resource
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.placement.start_order import StepState
from hasys.resources.driver import Driver, ResourceCondition, StartRefused, State
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

MIN_STOP_RETRY_SECONDS, MAX_STOP_RETRY_SECONDS = 0.05, 1.0
"""The bounds of the exponential backoff between attempts to stop a resource."""
STOP_CHECK_SECONDS = 1.0
"""The interval at which a stop that no leader watches is checked for progress."""

_PROGRESS_BY_STATE = {
    State.RUNNING: StepState.UP,
    State.FAILED: StepState.FAILED,
}


class StopProgress:
    """Measures how long a stop that no leader watches has made no progress."""

    def __init__(self) -> None:
        self._last: object = None
        self._changed_at = 0.0

    def measure_idle_time(self, conditions: Iterable[ResourceCondition]) -> float:
        """Return the seconds since a call last saw a resource advance. This is 0 if the present call does."""
        now, current = anyio.current_time(), [(condition.state, condition.progress) for condition in conditions]
        if current != self._last:
            self._last, self._changed_at = current, now
        return now - self._changed_at


class ResourceRunner:
    """The life cycle of one resource on this node: waiting, started, stopping, and gone.

    A runner that is gone is discarded. Starting the resource again requires a new runner.
    """

    def __init__(self, resource: Resource, driver: Driver, tasks: TaskGroup) -> None:
        self.resource = resource
        """The resource object from which the driver was created."""
        self.driver = driver
        self.started = False
        self.stopping = False
        self.gone = False
        """Whether the resource has stopped and nothing of it is left on this machine."""
        self.adopted = False
        self.prepared = False
        self.is_repaired = False
        """Whether the driver has given up, and has since seen the cause end."""
        self.reported_state: State | None = None
        """The state for which the last event was recorded."""
        self._began_at = 0.0
        """The time at which the current start or stop began."""
        self._force = False
        self._is_warmed_up = False
        self._repair_scope: anyio.CancelScope | None = None
        """The scope of the task whose driver has given up, and waits for a repair."""
        self._tasks = tasks
        self._scope = anyio.CancelScope()
        self._idle = anyio.Event()
        self._idle.set()

    @property
    def progress(self) -> StepState:
        """The progress in the start order. A resource that is prepared or adopted but not started is waiting."""
        if self.stopping:
            return StepState.WAITING if self.gone else StepState.BUSY
        if not self.started:
            return StepState.WAITING
        return _PROGRESS_BY_STATE.get(self.driver.condition.state, StepState.BUSY)

    @property
    def is_up(self) -> bool:
        """Whether the resource is running, or has failed and its failure is tolerated."""
        tolerated = self.resource.spec.on_start_failure == pb.Continue and self.progress is StepState.FAILED
        return tolerated or self.progress is StepState.UP

    @property
    def seconds_in_transition(self) -> float:
        """The number of seconds since the current start or stop began."""
        return anyio.current_time() - self._began_at

    @property
    def is_present(self) -> bool:
        """Whether something of the resource may exist on this machine."""
        return not self.gone and (self.started or self.adopted or self.prepared or self.stopping)

    @property
    def has_given_up(self) -> bool:
        """Whether the resource has failed and its driver has stopped retrying."""
        return self.started and self._has_returned and self.driver.condition.state is State.FAILED

    @property
    def _has_returned(self) -> bool:
        return self._idle.is_set() or self._repair_scope is self._scope

    async def adopt(self) -> None:
        """Check whether the resource was already running before this agent started."""
        self.adopted = await self.driver.adopt()

    async def prepare(self) -> None:
        """Do the work that needs no permit. Failures are only logged, because the start repeats this work."""
        if not self.prepared:
            self.prepared = True
            try:
                await self.driver.prepare()
            except HasysError as e:
                log.info("%s: %s", self.resource.metadata.name, e)

    def warm_up(self) -> None:
        """Begin the driver's :meth:`~hasys.resources.driver.Driver.warm_up` in the background, at most once."""
        if not (self._is_warmed_up or self.is_present):
            self._is_warmed_up = True
            self._tasks.start_soon(self._warm_up, self.driver)

    async def _warm_up(self, driver: Driver) -> None:
        try:
            await driver.warm_up()
        except (HasysError, OSError) as e:
            log.info("%s: %s", self.resource.metadata.name, e)

    def start(self) -> None:
        """Start the driver, or start it again after it has given up."""
        assert not self.stopping, "a stopping resource must not be started again"
        assert self._has_returned, "the driver is already running"
        self._scope.cancel()
        self.started, self.is_repaired = True, False
        self._began_at = anyio.current_time()
        self._start_driver_task()

    def replace_driver(self, resource: Resource, driver: Driver) -> None:
        """Switch to a driver created from a changed spec without stopping the resource."""
        running = self.started and not self.has_given_up
        self._scope.cancel()
        driver.take_over(self.driver)
        self.resource, self.driver = resource, driver
        if running:
            self._start_driver_task()

    def stop(self, *, force: bool) -> None:
        """Begin to stop the resource. A later call with ``force`` supersedes a graceful stop."""
        if self.gone or (self.stopping and (self._force or not force)):
            return
        self._force = force
        self.stopping = True
        self._began_at = anyio.current_time()
        if force:
            self.driver.kill()
        self._scope.cancel()
        self._scope = anyio.CancelScope()
        previous_done, self._idle = self._idle, anyio.Event()
        self._tasks.start_soon(self._stop, self._scope, previous_done, self._idle)

    def cancel_stop(self) -> None:
        """Cancel a stop in progress and leave the resource as it is."""
        self._scope.cancel()

    async def cancel_and_wait(self) -> None:
        """Cancel whatever the driver is doing, leave the resource as it is, and wait until the driver has returned."""
        self._scope.cancel()
        await self._idle.wait()

    def _start_driver_task(self) -> None:
        self._scope = anyio.CancelScope()
        previous_done, self._idle = self._idle, anyio.Event()
        self._tasks.start_soon(self._run, self.driver, self._scope, previous_done, self._idle)

    async def _run(
        self, driver: Driver, scope: anyio.CancelScope, previous_done: anyio.Event, done: anyio.Event
    ) -> None:
        await previous_done.wait()
        with scope:
            try:
                await driver.run()
            except HasysError as e:
                driver.set_state(State.FAILED, str(e), refused=isinstance(e, StartRefused))
            except Exception as e:
                log.exception("%s: driver failed", self.resource.metadata.name)
                driver.set_state(
                    State.FAILED,
                    msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e),
                )
            if driver.condition.state is State.FAILED and not scope.cancel_called:
                await self._wait_for_repair(driver, scope)
        done.set()

    async def _wait_for_repair(self, driver: Driver, scope: anyio.CancelScope) -> None:
        self._repair_scope = scope
        try:
            if await driver.wait_for_repair() and not scope.cancel_called:
                self.is_repaired = True
                driver.context.on_change()
        except Exception:  # The group's next retry still comes.
            log.exception("%s: driver failed to wait for a repair", self.resource.metadata.name)

    async def _stop(self, scope: anyio.CancelScope, previous_done: anyio.Event, done: anyio.Event) -> None:
        await previous_done.wait()
        with scope:
            await self._stop_until_gone()
        done.set()

    async def _stop_until_gone(self) -> None:
        self.driver.set_state(State.STOPPING)
        delay = MIN_STOP_RETRY_SECONDS
        while True:
            try:
                await self.driver.stop(force=self._force)
                break
            except HasysError as e:
                self.driver.set_state(State.STOPPING, str(e))
            except Exception as e:
                log.exception("%s: driver failed to stop", self.resource.metadata.name)
                self.driver.set_state(
                    State.STOPPING,
                    msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e),
                )
            await anyio.sleep(delay)
            delay = min(delay * 2, MAX_STOP_RETRY_SECONDS)
        self.gone = True
        if (self.started or self.adopted) and not self._force:
            self.driver.context.record_event("ResourceStopped", "", took=self.seconds_in_transition)
        self.driver.set_state(State.STOPPED)
        self.driver.context.on_change()
