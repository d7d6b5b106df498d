"""Turn check results into monitor states and actions. The module does no I/O; callers pass in the time.

The states and their transitions are::

    Waiting --start delay--> Ok --consecutive failures--> Failed
                              ^          |                  |
                              |     action Restart          |
                              |          v                  |
                              +------ Restarting --retries exhausted--> Failed, with the fallback action
                              +----- one successful check --+

An inconclusive result (for example, DNS is unavailable or a database is recovering) neither counts as a failure nor
clears one. When as many consecutive results are inconclusive as the failure threshold allows, the monitor raises an
alert and takes no other action.
"""

from enum import StrEnum

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.monitors.base import CheckResult

MIN_STABLE_SECONDS = 60.0
"""How long a monitor must be healthy before its restart count is reset. Ten start times apply if that is longer."""


RETRY_RESTARTS_SECONDS = 300.0
"""The delay after which a monitor that exhausted its restarts tries them again, if the group is still on this node.

A monitor never gives up permanently.
"""


class MonitorState(StrEnum):
    """The state of a monitor on one node."""

    WAITING = "Waiting"
    OK = "Ok"
    RESTARTING = "Restarting"
    FAILED = "Failed"
    IDLE = "Idle"
    """The monitor is not currently running checks on this node."""


class FailureAction(StrEnum):
    """The reaction to a failed monitor."""

    ALERT = "Alert"
    RESTART = "Restart"
    FAILOVER = "Failover"
    STOP = "Stop"
    PREFER = "Prefer"


@value_class
class RestartPolicy:
    """The rules for repairing a failure by restarting on the same node. Durations are in seconds."""

    start_time: float = 10.0
    """The grace period after a restart, during which failed checks are ignored."""
    retries: int = 3
    backoff: float = 1.0
    """The delay before the second and each later restart."""
    fallback: FailureAction = FailureAction.FAILOVER

    @property
    def restart_count_reset_after(self) -> float:
        """How long the monitor must be healthy before its restart count is reset."""
        return max(MIN_STABLE_SECONDS, 10 * self.start_time)


@value_class
class EvaluationPolicy:
    """The rules for evaluating the check results of one monitor. Durations are in seconds."""

    failure_threshold: int = 3
    start_delay: float = 0.0
    action: FailureAction = FailureAction.ALERT
    restart_policy: RestartPolicy = RestartPolicy()


@value_class
class Verdict:
    """The state of a monitor after a check result has been evaluated."""

    state: MonitorState
    message: str = ""
    action: FailureAction | None = None
    """The action to take in state ``FAILED``."""
    restarts: int = 0
    restart_delay: float | None = None
    """The number of seconds after which the caller must restart, or None if no restart is requested."""


class CheckResultEvaluator:
    """Evaluates the check results of one monitor. All times must come from the same monotonic clock."""

    def __init__(self, policy: EvaluationPolicy, now: float) -> None:
        self._policy = policy
        self._started_at = now
        self._failure_count = 0
        self._restart_count = 0
        self._grace_until = self._failed_at = 0.0
        self._healthy_since: float | None = None
        self._inconclusive_count = 0
        self._conclusive_verdict = Verdict(
            MonitorState.WAITING, msg("check.start_delay", "waiting for the start delay") if policy.start_delay else ""
        )
        """The verdict according to the conclusive results only."""
        self.verdict = self._conclusive_verdict

    def remaining_start_delay(self, now: float) -> float:
        """Return the number of seconds left of the start delay."""
        return max(0.0, self._started_at + self._policy.start_delay - now)

    def evaluate(self, result: CheckResult, now: float) -> Verdict:
        """Evaluate one check result. The verdict is also stored in :attr:`verdict`, without its restart request."""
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
            return self.verdict  # keep the alert until the outcome is clear
        self.verdict = self._conclusive_verdict
        return verdict

    def record_restart(self, now: float) -> None:
        """Record that a requested restart has finished, which starts the grace period."""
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
        elif self._restart_count and now >= self._healthy_since + self._policy.restart_policy.restart_count_reset_after:
            self._restart_count = 0
        return Verdict(MonitorState.OK, restarts=self._restart_count)

    def _on_failure(self, result: CheckResult, now: float) -> Verdict:
        previous = self._conclusive_verdict
        action = self._policy.action if result.action is None else _ACTIONS[result.action]
        if previous.state is MonitorState.FAILED and (
            action is not FailureAction.RESTART or now < self._failed_at + RETRY_RESTARTS_SECONDS
        ):
            return Verdict(MonitorState.FAILED, result.error, self._failed_state_action(action), self._restart_count)
        if previous.state is MonitorState.RESTARTING and now < self._grace_until:
            return previous
        self._failure_count += 1
        # After a restart one failure is enough, because the grace period has already passed.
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
        return Verdict(MonitorState.FAILED, message, self._failed_state_action(action), self._restart_count)

    def _failed_state_action(self, action: FailureAction) -> FailureAction:
        """Return the action for state ``FAILED``, in which a restart is replaced by its fallback."""
        return self._policy.restart_policy.fallback if action is FailureAction.RESTART else action


_ACTIONS = (
    FailureAction.ALERT,
    FailureAction.RESTART,
    FailureAction.FAILOVER,
    FailureAction.STOP,
    FailureAction.PREFER,
)
"""The actions, indexed by their number in ``MonitorSpec.Action``."""
