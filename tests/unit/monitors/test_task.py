"""Tests for the task that runs one monitor, in virtual time."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import anyio
import pytest

from hasys.model.errors import HasysError
from hasys.monitors.base import Check, CheckResult
from hasys.monitors.monitor_state_machine import EvaluationPolicy, FailureAction, RestartPolicy, Verdict
from hasys.monitors.task import CheckSchedule, MonitorCallbacks, MonitorTask
from tests.support.messages import english

pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> tuple[str, dict[str, object]]:
    import trio.testing

    return "trio", {"clock": trio.testing.MockClock(autojump_threshold=0)}


class ScriptedCheck(Check):
    """A check that follows a script, and succeeds after the script ends.

    An empty string succeeds, ``"hang"`` never returns, ``"raise"`` raises an ``OSError`` and ``"bug"`` raises a
    ``RuntimeError``. Any other string is returned as the error, and what follows a ``|`` as its detail.
    """

    def __init__(self, script: Sequence[str]) -> None:
        self._script = list(script)
        self.times: list[float] = []

    async def run(self) -> CheckResult:
        self.times.append(anyio.current_time())
        step = self._script.pop(0) if self._script else ""
        if step == "hang":
            await anyio.sleep_forever()
        if step == "raise":
            raise OSError(5, "Input/output error")
        if step == "bug":
            raise RuntimeError("oops")
        return CheckResult(*step.split("|"), value=7.0, unit="%")


class CallbackRecorder:
    """A recorder of the callbacks that a monitor task invokes."""

    def __init__(self, restart_fails: bool = False) -> None:
        self.verdicts: list[str] = []
        self.events: list[str] = []
        self.values: list[float] = []
        self.first_success_times: list[float] = []
        self._restart_fails = restart_fails

    def callbacks(self) -> MonitorCallbacks:
        return MonitorCallbacks(
            self._on_verdict,
            self._record_event,
            self._on_first_success,
            lambda value, unit: self.values.append(value),
            self._restart,
        )

    def _on_verdict(self, verdict: Verdict) -> None:
        self.verdicts.append(f"{verdict.state.value} {verdict.message}".strip())

    def _on_first_success(self) -> None:
        self.first_success_times.append(anyio.current_time())

    def _record_event(self, reason: str, cause: str) -> None:
        self.events.append(f"{reason} {cause}".strip())

    async def _restart(self) -> str:
        if self._restart_fails:
            raise HasysError("exit status 1")
        return "done"


@asynccontextmanager
async def run_monitor(
    check: Check, recorder: CallbackRecorder, seconds: float, **settings: object
) -> AsyncIterator[None]:
    """Run a monitor task for ``seconds``, and enter the block after it has stopped."""
    task = MonitorTask(
        check, EvaluationPolicy(**settings), CheckSchedule(interval=2.0, timeout=1.0), recorder.callbacks()
    )  # type: ignore[arg-type]
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(task.run)
        await anyio.sleep(seconds)
        tasks.cancel_scope.cancel()
    yield


async def test_each_state_is_reported_once_with_failure_and_recovery_events() -> None:
    recorder = CallbackRecorder()
    async with run_monitor(
        ScriptedCheck(["", "gone", "gone", "gone", ""]),
        recorder,
        20,
        failure_threshold=2,
        action=FailureAction.FAILOVER,
    ):
        assert recorder.verdicts == ["Waiting", "Ok", "Failed gone", "Ok"]
        assert recorder.events == ["MonitorFailed gone; Failover", "MonitorRecovered"]


async def test_first_success_callback_is_invoked_only_once() -> None:
    recorder, check = CallbackRecorder(), ScriptedCheck(["gone", "", "", "gone", "gone", "gone", ""])
    async with run_monitor(check, recorder, 20):
        assert recorder.first_success_times == check.times[1:2]


async def test_checks_are_aligned_to_interval_and_begin_after_start_delay() -> None:
    check = ScriptedCheck([])
    async with run_monitor(check, CallbackRecorder(), 11, start_delay=5.0):
        assert [time % 2.0 for time in check.times] == [0.0] * len(check.times)
        assert len(check.times) == 3


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        ("hang", "Failed " + english("check.timeout", seconds=1)),
        ("raise", "Failed Input/output error"),
        ("bug", "Failed internal error: RuntimeError: oops"),
    ],
)
async def test_hang_or_exception_counts_as_failure(step: str, expected: str) -> None:
    recorder = CallbackRecorder()
    async with run_monitor(ScriptedCheck([step] * 9), recorder, 12, failure_threshold=3):
        assert recorder.verdicts == ["Waiting", expected]


@pytest.mark.parametrize(("fails", "outcome"), [(False, "done"), (True, "failed: exit status 1")])
async def test_each_restart_is_recorded_as_event_with_outcome(fails: bool, outcome: str) -> None:
    recorder = CallbackRecorder(fails)
    restarts = RestartPolicy(start_time=1.0, retries=2, backoff=1.0)
    async with run_monitor(
        ScriptedCheck(["gone|no agent"] * 20),
        recorder,
        30,
        failure_threshold=1,
        action=FailureAction.RESTART,
        restart_policy=restarts,
    ):
        assert recorder.events == [
            f"MonitorRestart gone (no agent); restart 1 of 2: {outcome}",
            f"MonitorRestart gone (no agent); restart 2 of 2: {outcome}",
            "MonitorFailed gone (no agent) after 2 restarts; Failover",
        ]


async def test_value_is_reported_for_each_check() -> None:
    recorder = CallbackRecorder()
    async with run_monitor(ScriptedCheck([]), recorder, 9):
        assert recorder.values == [7.0] * 4 or recorder.values == [7.0] * 5
