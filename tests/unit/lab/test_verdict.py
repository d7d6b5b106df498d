"""Tests for the analysis of recorded requests, which measures outages and detects overlapping address holders.

Fixed times check exact results. Generated times check that there are no false negatives or false positives.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hasys.lab.records import Question
from hasys.lab.verdict import outage, overlaps, pauses
from hasys.lab.watch import PERIOD


def answered_requests(start: float, end: float, period: float = 0.005, latency: float = 0.0001) -> list[Question]:
    """Return requests from ``start`` to ``end`` that were all answered."""
    return [
        Question(start + i * period, start + i * period + latency) for i in range(1 + round((end - start) / period))
    ]


def holder_requests(held: list[tuple[float, float]], until: float, offset: float = 0.0) -> list[Question]:
    """Return the requests to one machine over [0, until], answered exactly while the machine held the address."""
    requests = []
    t = offset
    while t < until:
        answered_at = t + 0.0001
        requests.append(Question(t, answered_at if any(a <= t and answered_at <= b for a, b in held) else None))
        t += PERIOD
    return requests


def test_outage_is_longest_time_between_two_responses() -> None:
    result = outage([*answered_requests(0, 1), *answered_requests(2.2, 3)], start=0.5, end=2.9)
    assert result.longest == pytest.approx(1.2, abs=0.0001)
    assert result.begin == pytest.approx(1.0001)
    assert result.end == pytest.approx(2.2001)


def test_outage_counts_unanswered_requests() -> None:
    unanswered = [Question(1.005 + i * 0.005, None) for i in range(100)]
    result = outage([*answered_requests(0, 1), *unanswered, *answered_requests(1.505, 2)], start=0.9, end=1.9)
    assert result.lost == 100


def test_outage_without_recovery_lasts_until_end_of_window() -> None:
    result = outage(answered_requests(0, 1), start=0.5, end=4.0001)
    assert result.longest == pytest.approx(3.0)


def test_late_response_counts_at_its_arrival_time() -> None:
    late = Question(1.01, 1.61)  # Waited in the client's neighbor queue.
    result = outage([*answered_requests(0, 1), late, *answered_requests(1.61, 2)], start=0.5, end=1.9)
    assert result.longest == pytest.approx(0.61, abs=0.001)


def test_outage_reports_longest_pause_of_probe() -> None:
    result = outage([*answered_requests(0, 1), *answered_requests(1.05, 2)], start=0.5, end=1.9)
    assert result.blind == pytest.approx(0.05)
    assert result.felt == pytest.approx(result.longest - result.blind)


@pytest.mark.parametrize(("start", "end"), [(1.05, 1.9), (0.5, 1.05)])
def test_pause_of_probe_across_an_edge_of_the_window_is_not_an_outage(start: float, end: float) -> None:
    result = outage([*answered_requests(0, 1), *answered_requests(1.2, 2)], start, end)
    assert (result.longest, result.felt) == pytest.approx((0.2, 0), abs=0.01)


def test_outage_net_of_probe_pause_is_never_negative() -> None:
    """A slow response to a request from before the pause shortens the gap between responses."""
    result = outage([*answered_requests(0, 1), Question(1.0, 1.04), *answered_requests(1.05, 2)], start=0.5, end=1.9)
    assert result.longest < result.blind
    assert result.felt == 0.0


def test_outage_requires_an_earlier_response() -> None:
    with pytest.raises(ValueError, match="was not running yet"):
        outage(answered_requests(1, 2), start=0.5, end=2)


def test_pauses_lists_gaps_between_requests() -> None:
    assert pauses([*answered_requests(0, 1), *answered_requests(1.5, 2)], 0.01) == [(1.0, 1.5)]


def test_clean_handover_is_not_an_overlap() -> None:
    assert overlaps({"n1": holder_requests([(0, 1)], 3), "n2": holder_requests([(1.0, 3)], 3, 0.0001)}) == []


def test_handover_and_failback_is_not_an_overlap() -> None:
    n1 = holder_requests([(0, 1), (1.5, 3)], 3)
    n2 = holder_requests([(1.001, 1.499)], 3, 0.0001)
    assert overlaps({"n1": n1, "n2": n2}) == []


def test_overlap_names_both_holders_and_its_duration() -> None:
    (overlap,) = overlaps({"n1": holder_requests([(0, 1.1)], 3), "n2": holder_requests([(1.0, 3)], 3, 0.0001)})
    assert (overlap.first, overlap.second) == ("n1", "n2")
    assert overlap.end - overlap.start == pytest.approx(0.1, abs=2 * PERIOD)


def test_rapidly_alternating_holders_are_an_overlap() -> None:
    """n1 answers every other request and n2 answers in between. Within 20 ms, that cannot be a handover."""
    n1 = [Question(t, t + 0.0001 if i % 2 == 0 else None) for i, t in enumerate([0.0, 0.004, 0.008])]
    n2 = [Question(t + 0.001, t + 0.0011) for t in [0.002, 0.004, 0.005]]
    assert len(overlaps({"n1": n1, "n2": n2})) == 1


@given(start=st.floats(0.1, 1), length=st.floats(0.010, 0.5), offset=st.floats(0.00005, 0.003))
def test_overlap_of_ten_milliseconds_is_always_detected(start: float, length: float, offset: float) -> None:
    n1 = holder_requests([(0, start + length)], 2)
    n2 = holder_requests([(start, 2)], 2, offset)
    assert overlaps({"n1": n1, "n2": n2})


@given(start=st.floats(0.1, 1), pause=st.floats(0, 0.5), offset=st.floats(0.00005, 0.003))
def test_clean_handover_is_never_reported_as_overlap(start: float, pause: float, offset: float) -> None:
    n1 = holder_requests([(0, start)], 2)
    n2 = holder_requests([(start + pause, 2)], 2, offset)
    assert overlaps({"n1": n1, "n2": n2}) == []
