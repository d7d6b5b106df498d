"""Test the estimate of the rate and the remaining time of long work."""

from hasys.model.progress import ProgressEstimator, describe_progress
from tests.support.messages import has_message


def test_work_before_an_interruption_does_not_count_towards_the_rate() -> None:
    progress = ProgressEstimator(0, done=9000)
    assert progress.seconds_left(10_000) == 0
    progress.update(9100, 1)
    assert (progress.rate, progress.seconds_left(10_000)) == (100, 9)


def test_rate_is_steady_when_work_arrives_in_bursts() -> None:
    progress, rates = ProgressEstimator(0), []
    for second in range(1, 100):
        progress.update(second // 5 * 500, second)
        rates.append(progress.rate)
    assert set(rates[30:]) == {100}


def test_stalled_work_has_no_estimate() -> None:
    progress = ProgressEstimator(0)
    for second in range(1, 62):
        progress.update(100, second)
    assert (progress.seconds_left(200), progress.seconds_stalled(61)) == (0, 60)


def test_work_that_starts_again_has_no_negative_rate() -> None:
    progress = ProgressEstimator(0, done=500)
    progress.update(0, 1)
    progress.update(10, 2)
    assert progress.rate == 10


def test_description_omits_unknown_figures() -> None:
    assert describe_progress(2000, 0) == "2 kB"
    assert has_message(describe_progress(2000, 4000, 10, 200), "progress.time_left", time="3m20s")
