"""The task that runs one monitor on one node: it runs the check, evaluates it, restarts, and reports.

Checks start at multiples of their interval on a common clock. Monitors with the same interval therefore run at the same
time and can share what they read, such as a single scan of /proc.
"""

import logging
from collections.abc import Awaitable, Callable

import anyio

from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.value_class import value_class
from hasys.monitors.base import Check, CheckResult
from hasys.monitors.monitor_state_machine import (
    CheckResultEvaluator,
    EvaluationPolicy,
    FailureAction,
    MonitorState,
    Verdict,
)
from hasys.util.waiting import Attempts

log = logging.getLogger(__name__)

STARTUP_POLL_SECONDS = 1.0
"""The pause between checks while a proof or a drill waits for the first success."""
PROOF_RETRY_SECONDS = 10.0
"""The longest interval of a proof whose last check has failed."""
_ACTION_NAMES = {
    FailureAction.ALERT: msg("check.action_alert", "Alert"),
    FailureAction.RESTART: msg("check.action_restart", "Restart"),
    FailureAction.FAILOVER: msg("check.action_failover", "Failover"),
    FailureAction.STOP: msg("check.action_stop", "Stop"),
    FailureAction.PREFER: msg("check.action_prefer", "Prefer"),
}


@value_class
class CheckSchedule:
    """The interval and timeout of a check, in seconds."""

    interval: float
    timeout: float
    starts_at_once: bool = False
    """Whether the first check runs before the next multiple of the interval."""
    is_proof: bool = False
    """Whether the start delay is the time within which the check must pass once, instead of a time without checks."""


@value_class
class MonitorCallbacks:
    """The callbacks through which a :class:`MonitorTask` reports results and acts on them."""

    on_verdict: Callable[[Verdict], None]
    """Called with the verdict whenever it changes."""
    record_event: Callable[[str, str], None]
    """Records an event, given its reason and cause."""
    on_first_success: Callable[[], None]
    """Called after the first successful check."""
    on_value: Callable[[float, str], None]
    """Called with the latest measured value and its unit."""
    restart: Callable[[], Awaitable[str]]
    """Restarts the target on this node and returns a description of what was done. Raises ``HasysError`` on failure."""
    is_starting: Callable[[], bool] = lambda: False
    """Returns whether the target is still starting, like a database in recovery. Startup has its own timeout."""


async def run_check(check: Check, timeout: float) -> CheckResult:
    """Run a check once. A timeout or an exception is returned as a result with an error."""
    try:
        with anyio.fail_after(timeout):
            return await check.run()
    except TimeoutError:
        return CheckResult(msg("check.timeout", "no response within {seconds:g} s", seconds=timeout))
    except HasysError as e:
        return CheckResult(str(e))
    except OSError as e:
        return CheckResult(e.strerror or str(e))
    except Exception as e:
        log.exception("a monitor check raised an exception")
        return CheckResult(
            msg("agent.internal_error", "internal error: {type}: {output}", type=type(e).__name__, output=e),
            inconclusive=True,
        )


async def wait_for_success(check: Check, timeout: float, seconds: float) -> CheckResult:
    """Repeat a check until it passes, for at most ``seconds``, and return the last result."""
    async for _ in Attempts(seconds, STARTUP_POLL_SECONDS):
        if (result := await run_check(check, timeout)).ok:
            break
    return result


class MonitorTask:
    """Runs one check periodically and acts on its results."""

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
        """Wait for the start delay, then run the check at its interval until cancelled."""
        evaluator = CheckResultEvaluator(self._policy, anyio.current_time())
        self._report_verdict(evaluator.verdict)
        if self._schedule.is_proof:
            await self._decide_first_verdict(evaluator)
        await anyio.sleep(evaluator.remaining_start_delay(anyio.current_time()))
        is_due, is_failing = self._schedule.starts_at_once, evaluator.verdict.state is not MonitorState.OK
        while True:
            await anyio.sleep(0 if is_due else self._seconds_until_next_check(anyio.current_time(), is_failing))
            is_due = False
            result = await self._check_once()
            is_failing = not result.ok
            if result.error and self._callbacks.is_starting():
                continue
            previous = evaluator.verdict
            verdict = evaluator.evaluate(result, anyio.current_time())
            self._record_transition(previous, verdict, result)
            self._report_verdict(evaluator.verdict)
            if verdict.restart_delay is not None:
                await self._restart(evaluator, verdict, result)

    async def _decide_first_verdict(self, evaluator: CheckResultEvaluator) -> None:
        """Decide within the start delay, because a switchover may be waiting to move the group back."""
        previous = evaluator.verdict
        result = await wait_for_success(self._check, self._schedule.timeout, self._policy.start_delay)
        for _ in range(self._policy.failure_threshold if self._policy.start_delay else 1):
            evaluator.evaluate(result, anyio.current_time())
        self._record_transition(previous, evaluator.verdict, result)
        self._report_verdict(evaluator.verdict)

    def _seconds_until_next_check(self, now: float, is_failing: bool) -> float:
        interval = self._schedule.interval
        if is_failing and self._schedule.is_proof:
            interval = min(interval, PROOF_RETRY_SECONDS)
        return interval - now % interval

    async def _check_once(self) -> CheckResult:
        result = await run_check(self._check, self._schedule.timeout)
        if result.value is not None:
            self._callbacks.on_value(result.value, result.unit)
        return result

    async def _restart(self, evaluator: CheckResultEvaluator, verdict: Verdict, result: CheckResult) -> None:
        """Make one restart attempt and record its outcome as an event."""
        await anyio.sleep(verdict.restart_delay or 0.0)
        attempt = msg("check.restart_attempt", t"restart {verdict.restarts} of {self._policy.restart_policy.retries}")
        try:
            outcome = await self._callbacks.restart()
        except HasysError as e:
            outcome = msg("check.restart_failed", "failed: {error}", error=e)
        cause = concat(verdict.message, _quote_detail(result))
        self._callbacks.record_event("MonitorRestart", concat(cause, "; ", attempt, ": ", outcome))
        evaluator.record_restart(anyio.current_time())

    def _record_transition(self, before: Verdict, after: Verdict, result: CheckResult) -> None:
        if after.state is MonitorState.FAILED and before.state is not MonitorState.FAILED:
            detail = _quote_detail(result)
            restarts = (
                msg(
                    "check.after_restarts",
                    " after {count} restart{en_s}",
                    count=after.restarts,
                    en_s="s" * (after.restarts != 1),
                )
                if after.restarts
                else ""
            )
            action = concat("; ", _ACTION_NAMES[after.action]) if after.action is not None else ""
            self._callbacks.record_event("MonitorFailed", concat(after.message, detail, restarts, action))
        elif after.state is MonitorState.OK and before.state in (MonitorState.FAILED, MonitorState.RESTARTING):
            self._callbacks.record_event("MonitorRecovered", "")
        elif after.state is MonitorState.OK and before.state is MonitorState.WAITING:
            self._callbacks.on_first_success()

    def _report_verdict(self, verdict: Verdict) -> None:
        self.verdict = verdict
        if verdict != self._reported:
            self._reported = verdict
            self._callbacks.on_verdict(verdict)


def _quote_detail(result: CheckResult) -> str:
    return concat(" (", result.detail, ")") if result.detail else ""
