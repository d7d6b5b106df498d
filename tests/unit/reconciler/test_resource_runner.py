"""Tests for the lifecycle of one resource in a resource runner, in virtual time."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
import pytest

from hasys.placement.start_order import StepState
from hasys.reconciler.groups.resource_runner import ResourceRunner
from hasys.resources.driver import (
    Driver,
    DriverContext,
    FenceTarget,
    PermanentError,
    ResourceInstance,
    StartRefused,
    State,
    TemporaryError,
)
from tests.support.messages import english
from tests.support.reconciler.fakes import app

pytestmark = pytest.mark.anyio


class ScriptedDriver(Driver):
    """A driver that raises the given errors, and records its calls in ``calls``."""

    kind = "Application"

    def __init__(
        self, *, run_error: Exception | None = None, stop_errors: list[Exception] | None = None, stop_seconds: float = 0
    ) -> None:
        context = DriverContext(
            ResourceInstance("n1", "web", "app", 1),
            anyio.lowlevel.checkpoint,
            lambda: None,
            lambda reason, cause, took=None: None,
        )
        super().__init__(context)
        self.calls: list[str] = []
        self._run_error = run_error
        self._stop_errors = stop_errors or []
        self._stop_seconds = stop_seconds

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        return False

    async def run(self) -> None:
        self.calls.append("run")
        if self._run_error is not None:
            raise self._run_error
        self.set_state(State.RUNNING)
        await anyio.sleep_forever()

    def kill(self) -> None:
        self.calls.append("kill")

    async def stop(self, *, force: bool) -> None:
        self.calls.append(f"stop {'by force' if force else 'in order'}")
        if not force:
            await anyio.sleep(self._stop_seconds)
        if self._stop_errors:
            raise self._stop_errors.pop(0)


@asynccontextmanager
async def resource_runner(driver: Driver) -> AsyncIterator[ResourceRunner]:
    async with anyio.create_task_group() as tasks:
        yield ResourceRunner(app(), driver, tasks)
        tasks.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("failure", "message"),
    [
        (PermanentError("no such user"), "no such user"),
        (ZeroDivisionError("oops"), english("agent.internal_error", type="ZeroDivisionError", output="oops")),
    ],
)
async def test_driver_exception_becomes_failed_condition(failure: Exception, message: str) -> None:
    async with resource_runner(driver := ScriptedDriver(run_error=failure)) as runner:
        runner.start()
        await anyio.sleep(0.1)
        assert (driver.condition.state, driver.condition.message) == (State.FAILED, message)
        assert runner.has_given_up
        assert runner.progress is StepState.FAILED


async def test_runner_can_be_started_again_after_giving_up() -> None:
    async with resource_runner(driver := ScriptedDriver(run_error=PermanentError("no"))) as runner:
        for _ in range(2):
            runner.start()
            await anyio.sleep(0.1)
        assert driver.calls == ["run", "run"]


async def test_stop_is_retried_until_it_succeeds_and_reports_blocker() -> None:
    async with resource_runner(
        driver := ScriptedDriver(stop_errors=[TemporaryError("process 7 does not die")] * 3)
    ) as runner:
        runner.start()
        await anyio.sleep(0.1)
        runner.stop(force=False)
        await anyio.sleep(0.01)
        assert (driver.condition.state, driver.condition.message) == (State.STOPPING, "process 7 does not die")
        assert runner.progress is StepState.BUSY
        await anyio.sleep(5)
        assert runner.gone
        assert driver.calls == ["run", *["stop in order"] * 4]


async def test_forced_stop_preempts_graceful_stop_and_kills_first() -> None:
    async with resource_runner(driver := ScriptedDriver(stop_seconds=60)) as runner:
        runner.start()
        await anyio.sleep(0.1)
        runner.stop(force=False)
        await anyio.sleep(1)
        runner.stop(force=True)
        await anyio.sleep(0.01)
        assert driver.calls == ["run", "stop in order", "kill", "stop by force"]
        assert runner.gone


async def test_graceful_stop_does_not_downgrade_forced_stop() -> None:
    async with resource_runner(driver := ScriptedDriver()) as runner:
        runner.start()
        await anyio.sleep(0.1)
        runner.stop(force=True)
        runner.stop(force=False)
        await anyio.sleep(1)
        assert driver.calls == ["run", "kill", "stop by force"]


async def test_unexpected_exception_in_stop_is_reported_and_retried() -> None:
    async with resource_runner(driver := ScriptedDriver(stop_errors=[ZeroDivisionError("oops")])) as runner:
        runner.stop(force=False)
        await anyio.sleep(0.01)
        assert driver.condition.message == english("agent.internal_error", type="ZeroDivisionError", output="oops")
        await anyio.sleep(1)
        assert runner.gone


class RepairedDriver(ScriptedDriver):
    """A driver whose fault ends after it has waited for ten seconds."""

    async def wait_for_repair(self) -> bool:
        await anyio.sleep(10)
        return True


@pytest.mark.parametrize(
    ("order", "calls"), [("", ["run"]), ("retry", ["run"] * 2), ("stop", ["run", "stop in order"])]
)
async def test_driver_that_has_given_up_reports_its_repair(order: str, calls: list[str]) -> None:
    async with resource_runner(driver := RepairedDriver(run_error=TemporaryError("full"))) as runner:
        runner.start()
        await anyio.sleep(5)
        assert runner.has_given_up
        if order == "retry":
            runner.start()
        elif order == "stop":
            runner.stop(force=False)
        await anyio.sleep(30)
        assert (driver.calls, runner.is_repaired) == (calls, order != "stop")


@pytest.mark.parametrize("error", [StartRefused("too old"), PermanentError("no such user")])
async def test_condition_tells_a_refusal_from_a_failed_start(error: PermanentError) -> None:
    async with resource_runner(driver := ScriptedDriver(run_error=error)) as runner:
        runner.start()
        await anyio.wait_all_tasks_blocked()
        assert (driver.condition.state, driver.condition.refused) == (State.FAILED, isinstance(error, StartRefused))
        runner.stop(force=False)
        await anyio.wait_all_tasks_blocked()
        assert not driver.condition.refused
