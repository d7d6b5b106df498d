"""The task of one monitor on one node: looks at its interval, judges, restarts, and says what it thinks.

Looks fall on multiples of the interval of one clock, so that monitors with the same interval look at the same time and
share what they read (one scan of /proc for all).
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import anyio

from hasys.model.errors import HasysError
from hasys.monitors.evaluation import EvaluationPolicy, Evaluator, MonitorState, Verdict
from hasys.monitors.port import Check, CheckResult

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class CheckSchedule:
    """Seconds."""

    interval: float
    timeout: float


@dataclass(frozen=True, slots=True)
class MonitorCallbacks:
    """What a watcher tells and asks."""

    on_verdict: Callable[[Verdict], None]
    """The verdict, after each look that changed it."""
    record_event: Callable[[str, str], None]
    """Record an event: reason and cause."""
    on_first_success: Callable[[], None]
    """The first good look."""
    on_value: Callable[[float, str], None]
    """The latest figure and its unit."""
    restart: Callable[[], Awaitable[str]]
    """Mend in place: returns what was done. Raises ``HasysError`` when it failed."""
    is_starting: Callable[[], bool] = lambda: False
    """What it would restart is on its way up, as a database that recovers: that has a time limit of its own."""


async def run_check(check: Check, timeout: float) -> CheckResult:
    """Whatever it does not say within ``timeout`` seconds, or cannot say, is trouble."""
    try:
        with anyio.fail_after(timeout):
            return await check.run()
    except TimeoutError:
        return CheckResult(f"no answer within {timeout:g} s")
    except HasysError as e:
        return CheckResult(str(e))
    except OSError as e:
        return CheckResult(e.strerror or str(e))
    except Exception as e:
        log.exception("a monitor failed")
        return CheckResult(f"internal error: {type(e).__name__}: {e}", inconclusive=True)


class MonitorTask:
    """``run`` looks until cancelled."""

    def __init__(
        self, check: Check, policy: EvaluationPolicy, schedule: CheckSchedule, callbacks: MonitorCallbacks
    ) -> None:
        self._check = check
        self._policy = policy
        self._schedule = schedule
        self._callbacks = callbacks
        self._reported: Verdict | None = None
        self.verdict = Verdict(MonitorState.WAITING)

    async def run(self) -> None:
        evaluator = Evaluator(self._policy, anyio.current_time())
        self._report_verdict(evaluator.verdict)
        await anyio.sleep(evaluator.remaining_start_delay(anyio.current_time()))
        while True:
            await anyio.sleep(self._seconds_until_next_check(anyio.current_time()))
            result = await self._check_once()
            if result.error and self._callbacks.is_starting():
                continue
            previous = evaluator.verdict
            verdict = evaluator.evaluate(result, anyio.current_time())
            self._record_transition(previous, verdict, result)
            self._report_verdict(evaluator.verdict)
            if verdict.restart_delay is not None:
                await self._restart(evaluator, verdict)

    def _seconds_until_next_check(self, now: float) -> float:
        interval = self._schedule.interval
        return interval - now % interval

    async def _check_once(self) -> CheckResult:
        result = await run_check(self._check, self._schedule.timeout)
        if result.value is not None:
            self._callbacks.on_value(result.value, result.unit)
        return result

    async def _restart(self, evaluator: Evaluator, verdict: Verdict) -> None:
        """One attempt; each is an event, with how it went."""
        await anyio.sleep(verdict.restart_delay or 0.0)
        attempt = f"restart {verdict.restarts} of {self._policy.restart_policy.retries}"
        try:
            outcome = await self._callbacks.restart()
        except HasysError as e:
            outcome = f"failed: {e}"
        self._callbacks.record_event("MonitorRestart", f"{verdict.message}; {attempt}: {outcome}")
        evaluator.record_restart(anyio.current_time())

    def _record_transition(self, before: Verdict, after: Verdict, result: CheckResult) -> None:
        if after.state is MonitorState.FAILED and before.state is not MonitorState.FAILED:
            detail = f" ({result.detail})" if result.detail else ""
            restarts = f" after {after.restarts} restarts" if after.restarts else ""
            action = f"; {after.action.value}" if after.action is not None else ""
            self._callbacks.record_event("MonitorFailed", f"{after.message}{detail}{restarts}{action}")
        elif after.state is MonitorState.OK and before.state in (MonitorState.FAILED, MonitorState.RESTARTING):
            self._callbacks.record_event("MonitorRecovered", "")
        elif after.state is MonitorState.OK and before.state is MonitorState.WAITING:
            self._callbacks.on_first_success()

    def _report_verdict(self, verdict: Verdict) -> None:
        self.verdict = verdict
        if verdict != self._reported:
            self._reported = verdict
            self._callbacks.on_verdict(verdict)
