"""Tests for deriving monitor states and actions from check results: thresholds, delays, restarts and recovery."""

from hypothesis import given
from hypothesis import strategies as st

from hasys.monitors.base import CheckResult
from hasys.monitors.monitor_state_machine import (
    RETRY_RESTARTS_SECONDS,
    CheckResultEvaluator,
    EvaluationPolicy,
    FailureAction,
    MonitorState,
    RestartPolicy,
)
from hasys.v1 import monitors_pb2 as mpb

BAD, GOOD, INCONCLUSIVE = CheckResult("gone"), CheckResult(), CheckResult("no name service", inconclusive=True)


def states(evaluator: CheckResultEvaluator, results: str, *, begin: float = 0.0) -> str:
    """Evaluate one result per second and return the first letter of each resulting state.

    In ``results``, ``x`` is a failure, ``?`` is inconclusive, and any other character is a success.
    """
    letters = ""
    for second, symbol in enumerate(results):
        letters += evaluator.evaluate({"x": BAD, "?": INCONCLUSIVE}.get(symbol, GOOD), begin + second).state.value[0]
    return letters


def test_consecutive_failures_fail_monitor_and_one_success_recovers_it() -> None:
    evaluator = CheckResultEvaluator(EvaluationPolicy(failure_threshold=3, action=FailureAction.FAILOVER), 0.0)
    assert states(evaluator, ".xx.xxxx.x") == "OOOOOOFFOO"


def test_verdict_has_action_only_when_failed() -> None:
    evaluator = CheckResultEvaluator(EvaluationPolicy(failure_threshold=1, action=FailureAction.FAILOVER), 0.0)
    assert evaluator.evaluate(GOOD, 0.0).action is None
    assert evaluator.evaluate(BAD, 1.0).action is FailureAction.FAILOVER
    assert evaluator.evaluate(GOOD, 2.0).action is None


def test_failures_count_while_waiting_for_first_success() -> None:
    evaluator = CheckResultEvaluator(EvaluationPolicy(failure_threshold=3), 0.0)
    assert states(evaluator, "xxx") == "WWF"


def test_remaining_start_delay_counts_down_to_zero() -> None:
    evaluator = CheckResultEvaluator(EvaluationPolicy(start_delay=5.0), 10.0)
    assert evaluator.remaining_start_delay(12.0) == 3.0
    assert evaluator.remaining_start_delay(15.0) == 0.0


def test_check_result_can_override_action() -> None:
    evaluator = CheckResultEvaluator(EvaluationPolicy(failure_threshold=1, action=FailureAction.ALERT), 0.0)
    assert evaluator.evaluate(CheckResult("crashed", action=mpb.MonitorSpec.Stop), 0.0).action is FailureAction.STOP


def test_inconclusive_results_cause_at_most_an_alert() -> None:
    evaluator = CheckResultEvaluator(EvaluationPolicy(failure_threshold=3, action=FailureAction.FAILOVER), 0.0)
    assert states(evaluator, ".??") == "OOO"
    assert evaluator.evaluate(INCONCLUSIVE, 3.0).action is FailureAction.ALERT
    assert states(evaluator, "xx") == "FF"
    assert evaluator.verdict.action is FailureAction.ALERT, "two of three"
    assert evaluator.evaluate(BAD, 6.0).action is FailureAction.FAILOVER


def test_inconclusive_results_neither_end_failure_nor_reset_count() -> None:
    evaluator = CheckResultEvaluator(EvaluationPolicy(failure_threshold=2, action=FailureAction.FAILOVER), 0.0)
    assert states(evaluator, ".x?x????.") == "OOOFFFFFO"
    evaluator = restarting_evaluator()
    states(evaluator, "xx")
    evaluator.record_restart(1.0)
    assert evaluator.evaluate(INCONCLUSIVE, 2.0).state is MonitorState.RESTARTING


RESTART_POLICY = RestartPolicy(start_time=3.0, retries=2, backoff=1.5, fallback=FailureAction.STOP)


def restarting_evaluator() -> CheckResultEvaluator:
    return CheckResultEvaluator(
        EvaluationPolicy(failure_threshold=2, action=FailureAction.RESTART, restart_policy=RESTART_POLICY), 0.0
    )


def test_restart_is_immediate_then_backed_off_then_abandoned() -> None:
    evaluator = restarting_evaluator()
    assert evaluator.evaluate(BAD, 0.0).restart_delay is None
    assert evaluator.evaluate(BAD, 1.0).restart_delay == 0.0
    evaluator.record_restart(1.0)
    assert [evaluator.evaluate(BAD, t).restart_delay for t in (2.0, 3.0)] == [None, None]  # within the start time
    assert evaluator.evaluate(BAD, 4.0).restart_delay == 1.5
    evaluator.record_restart(5.5)
    verdict = evaluator.evaluate(BAD, 8.5)
    assert (verdict.state, verdict.action, verdict.restarts) == (MonitorState.FAILED, FailureAction.STOP, 2)


def test_success_within_start_time_ends_restart() -> None:
    evaluator = restarting_evaluator()
    states(evaluator, "xx")
    evaluator.record_restart(1.0)
    assert evaluator.evaluate(GOOD, 2.0).state is MonitorState.OK


def test_restart_count_resets_only_after_stable_period() -> None:
    for stable_seconds, restarts in (
        (RESTART_POLICY.restart_count_reset_after, 1),
        (RESTART_POLICY.restart_count_reset_after - 1, 2),
    ):
        evaluator = restarting_evaluator()
        states(evaluator, "xx")
        evaluator.evaluate(GOOD, 2.0)
        evaluator.evaluate(GOOD, 2.0 + stable_seconds)
        evaluator.evaluate(BAD, 100.0)
        assert evaluator.evaluate(BAD, 101.0).restarts == restarts


def test_abandoned_restarts_are_retried_after_long_delay() -> None:
    evaluator = CheckResultEvaluator(
        EvaluationPolicy(failure_threshold=1, action=FailureAction.RESTART, restart_policy=RestartPolicy(0.0, 1, 0.0)),
        0.0,
    )
    assert evaluator.evaluate(BAD, 0.0).restart_delay == 0.0
    evaluator.record_restart(0.0)
    assert evaluator.evaluate(BAD, 1.0).state is MonitorState.FAILED
    assert evaluator.evaluate(BAD, RETRY_RESTARTS_SECONDS).state is MonitorState.FAILED
    assert evaluator.evaluate(BAD, RETRY_RESTARTS_SECONDS + 1.0).restart_delay == 0.0


@given(st.lists(st.booleans(), max_size=60), st.integers(1, 5), st.integers(1, 4), st.floats(0, 5))
def test_no_result_sequence_exceeds_restart_limit_or_fails_early(
    looks: list[bool], failures: int, retries: int, start_time: float
) -> None:
    restarts = RestartPolicy(start_time, retries, 0.0)
    evaluator = CheckResultEvaluator(EvaluationPolicy(failures, 0.0, FailureAction.RESTART, restarts), 0.0)
    bad = requested = 0
    for second, good in enumerate(looks):  # too short for the restart count to reset
        verdict = evaluator.evaluate(GOOD if good else BAD, float(second))
        bad = 0 if good else bad + 1
        if verdict.restart_delay is not None:
            requested += 1
            evaluator.record_restart(float(second))
        assert requested <= retries
        if verdict.state is MonitorState.FAILED:
            assert requested == retries
            assert bad >= 1
        if good:
            assert verdict.state is MonitorState.OK
