"""From findings to states and actions. Pure: time comes in, nothing goes out but values.

Waiting --start delay--> Ok --failures in a row--> Failed
                          ^          |               |
                          |     action Restart       |
                          |          v               |
                          +------ Restarting --retries used up--> Failed, with what follows then
                          +------------ one good look ------------+

A look that is unsure (the name service was away, a database recovers) neither counts as a failure nor ends one: so
many in a row are an alert, and nothing more follows.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from hasys.monitors.port import CheckResult

MIN_STABLE_SECONDS = 60.0
"""Seconds of well-being (or ten start times, when longer) after which earlier restarts are forgotten."""


RETRY_RESTARTS_SECONDS = 300.0
"""Seconds after which restarts that were used up are tried again, if the group is still here: nothing is given up for
ever."""


class MonitorState(StrEnum):
    """Of a monitor on one node."""

    WAITING = "Waiting"
    OK = "Ok"
    RESTARTING = "Restarting"
    FAILED = "Failed"
    IDLE = "Idle"
    """It does not look here now."""


class FailureAction(StrEnum):
    """What follows a failure."""

    ALERT = "Alert"
    RESTART = "Restart"
    FAILOVER = "Failover"
    STOP = "Stop"
    PREFER = "Prefer"


@dataclass(frozen=True, slots=True)
class RestartPolicy:
    """How to mend in place. Durations in seconds."""

    start_time: float = 10.0
    """Bad looks do not count for this long after a restart."""
    retries: int = 3
    backoff: float = 1.0
    """Before the second and later restarts."""
    fallback: FailureAction = FailureAction.FAILOVER

    @property
    def stable_after(self) -> float:
        return max(MIN_STABLE_SECONDS, 10 * self.start_time)


@dataclass(frozen=True, slots=True)
class EvaluationPolicy:
    """How findings are judged. Durations in seconds."""

    failure_threshold: int = 3
    start_delay: float = 0.0
    action: FailureAction = FailureAction.ALERT
    restart_policy: RestartPolicy = RestartPolicy()


@dataclass(frozen=True, slots=True)
class Verdict:
    """What a finding means."""

    state: MonitorState
    message: str = ""
    action: FailureAction | None = None
    """FAILED: what follows."""
    restarts: int = 0
    restart_delay: float | None = None
    """Restart now, after this many seconds; None: do not."""


class Evaluator:
    """Judges the findings of one monitor. Times are of one monotonic clock."""

    def __init__(self, policy: EvaluationPolicy, now: float) -> None:
        self._policy = policy
        self._started_at = now
        self._failure_count = 0
        self._restart_count = 0
        self._grace_until = self._failed_at = 0.0
        self._healthy_since: float | None = None
        self._inconclusive_count = 0
        self._conclusive_verdict = Verdict(
            MonitorState.WAITING, "waits for its start delay" if policy.start_delay else ""
        )
        """By the looks that were sure."""
        self.verdict = self._conclusive_verdict

    def remaining_start_delay(self, now: float) -> float:
        """Seconds of the start delay that are left."""
        return max(0.0, self._started_at + self._policy.start_delay - now)

    def evaluate(self, result: CheckResult, now: float) -> Verdict:
        """Judge one finding; also kept as :attr:`verdict`, without the request to restart."""
        if result.inconclusive:
            return self._on_inconclusive(result, now)
        self._inconclusive_count = 0
        verdict = self._on_success(now) if result.ok else self._on_failure(result, now)
        self._conclusive_verdict = Verdict(verdict.state, verdict.message, verdict.action, verdict.restarts)
        if (
            not result.ok
            and verdict.state in (MonitorState.WAITING, MonitorState.OK)
            and self.verdict.state is MonitorState.FAILED
        ):
            return self.verdict  # the alert stays until it is known which it is
        self.verdict = self._conclusive_verdict
        return verdict

    def record_restart(self, now: float) -> None:
        """A restart that was asked for is done: its start time counts from here."""
        self._grace_until = now + self._policy.restart_policy.start_time

    def _on_inconclusive(self, result: CheckResult, now: float) -> Verdict:
        self._inconclusive_count += 1
        undecided = self._conclusive_verdict.state is not MonitorState.FAILED and now >= self._grace_until
        if undecided and self._inconclusive_count >= self._policy.failure_threshold:
            self.verdict = Verdict(
                MonitorState.FAILED, result.error, FailureAction.ALERT, self._conclusive_verdict.restarts
            )
        return self.verdict

    def _on_success(self, now: float) -> Verdict:
        self._failure_count = 0
        self._grace_until = 0.0
        if self._healthy_since is None:
            self._healthy_since = now
        elif self._restart_count and now >= self._healthy_since + self._policy.restart_policy.stable_after:
            self._restart_count = 0
        return Verdict(MonitorState.OK, restarts=self._restart_count)

    def _on_failure(self, result: CheckResult, now: float) -> Verdict:
        previous = self._conclusive_verdict
        action = self._policy.action if result.action is None else _ACTIONS[result.action]
        if previous.state is MonitorState.FAILED and (
            action is not FailureAction.RESTART or now < self._failed_at + RETRY_RESTARTS_SECONDS
        ):
            return Verdict(MonitorState.FAILED, result.error, self._final_action(action), self._restart_count)
        if previous.state is MonitorState.RESTARTING and now < self._grace_until:
            return previous
        self._failure_count += 1
        # after a restart and its start time the first bad look is enough: it was given its time
        if (
            previous.state in (MonitorState.WAITING, MonitorState.OK)
            and self._failure_count < self._policy.failure_threshold
        ):
            return previous
        if previous.state is MonitorState.FAILED:
            self._restart_count = 0
        self._healthy_since = None
        self._failure_count = 0
        message = result.error
        if action is FailureAction.RESTART and self._restart_count < self._policy.restart_policy.retries:
            self._restart_count += 1
            delay = 0.0 if self._restart_count == 1 else self._policy.restart_policy.backoff
            self._grace_until = now + delay + self._policy.restart_policy.start_time
            return Verdict(MonitorState.RESTARTING, message, None, self._restart_count, delay)
        self._failed_at = now
        return Verdict(MonitorState.FAILED, message, self._final_action(action), self._restart_count)

    def _final_action(self, action: FailureAction) -> FailureAction:
        return self._policy.restart_policy.fallback if action is FailureAction.RESTART else action


_ACTIONS = (
    FailureAction.ALERT,
    FailureAction.RESTART,
    FailureAction.FAILOVER,
    FailureAction.STOP,
    FailureAction.PREFER,
)
"""By number in ``MonitorSpec.Action``."""
