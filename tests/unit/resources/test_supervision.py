"""Test when a program is restarted in place."""

from hasys.resources.application.service_restart_supervisor import STABLE_RUN_SECONDS, RestartPolicy


def test_first_restart_is_immediate_and_later_ones_back_off() -> None:
    policy = RestartPolicy(retries=3, start_time=1, backoff=0.5)
    assert [policy.record_failure(0.1) for _ in range(4)] == [0.0, 0.5, 0.5, None]


def test_first_failure_is_final_without_retries() -> None:
    assert RestartPolicy(retries=0, start_time=1, backoff=0.5).record_failure(3) is None


def test_stable_run_resets_failure_count() -> None:
    policy = RestartPolicy(retries=1, start_time=1, backoff=0.5)
    assert policy.record_failure(0.1) == 0.0
    assert policy.record_failure(STABLE_RUN_SECONDS) == 0.0
    assert policy.record_failure(STABLE_RUN_SECONDS - 1) is None


def test_slow_starter_is_stable_only_after_ten_start_times() -> None:
    policy = RestartPolicy(retries=1, start_time=30, backoff=0.5)
    assert policy.record_failure(1) == 0.0
    assert policy.record_failure(299) is None
    assert policy.record_failure(300) == 0.0


def test_restart_count_text_uses_singular_and_plural() -> None:
    policy = RestartPolicy(retries=2, start_time=30, backoff=0.5)
    texts = []
    while policy.record_failure(0.1) is not None:
        texts.append(policy.restart_count_text)
    assert texts == ["1 restart", "2 restarts"]
