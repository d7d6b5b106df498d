"""Tests for detecting that two nodes hold the same disk or run the same program.

Fixed samples check exact results. Generated samples check that there are no false negatives or false positives.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hasys.lab.verdict import Hold, Overlap, together
from tests.support.lab.holders import (
    GUARD_RECOVERY_SECONDS,
    SAMPLE_SECONDS,
    UsageHistory,
    exclude_unguarded,
    merge_intervals,
)


def sampled(
    *processes: tuple[str, float, float], until: float = 3.0, every: float = SAMPLE_SECONDS, offset: float = 0.0
) -> UsageHistory:
    """Return the samples of one machine up to ``until``. Each of ``processes`` is a name, a start and an end time."""
    trail, now = UsageHistory(), offset
    while now < until:
        trail.record_sample(
            now, now + 0.001, {name for name, start, end in processes if start <= now and now + 0.001 <= end}
        )
        now += every
    return trail


def find_overlaps(n1: UsageHistory, n2: UsageHistory) -> list[Overlap]:
    return together({"n1": n1.holds(), "n2": n2.holds()})


def test_program_on_two_nodes_is_reported_with_overlap_duration() -> None:
    (overlap,) = find_overlaps(sampled(("a", 0, 2)), sampled(("b", 1.5, 3)))
    assert (overlap.first, overlap.second) == ("n1", "n2")
    assert overlap.end - overlap.start == pytest.approx(0.5, abs=3 * SAMPLE_SECONDS)


def test_gap_between_successive_processes_does_not_count_as_holding() -> None:
    """A mount was restored or a program was restarted, and the other node held it in between."""
    assert find_overlaps(sampled(("a", 0, 1), ("b", 1.02, 3)), sampled(("c", 1.001, 1.019), every=0.001)) == []


def test_any_one_of_several_processes_counts_as_holding() -> None:
    (overlap,) = find_overlaps(sampled(("parent", 0, 1), ("child", 0.5, 2)), sampled(("b", 1.5, 3)))
    assert overlap.end - overlap.start == pytest.approx(0.5, abs=3 * SAMPLE_SECONDS)


def test_delayed_samples_prove_holding_between_them() -> None:
    (overlap,) = find_overlaps(sampled(("a", 0, 3), every=1.0), sampled(("b", 0, 3), every=0.9))
    assert overlap.end - overlap.start > 1.5


@given(start=st.floats(0.1, 1), length=st.floats(2.1 * SAMPLE_SECONDS, 0.5), offset=st.floats(0, SAMPLE_SECONDS))
def test_overlap_longer_than_two_sample_periods_is_always_detected(start: float, length: float, offset: float) -> None:
    assert find_overlaps(sampled(("a", 0, start + length)), sampled(("b", start, 3), offset=offset))


@given(
    start=st.floats(0.1, 1), pause=st.floats(0, 0.5), offset=st.floats(0, SAMPLE_SECONDS), every=st.floats(0.01, 0.7)
)
def test_clean_handover_is_never_reported_as_overlap(start: float, pause: float, offset: float, every: float) -> None:
    n1 = sampled(("a", 0, start), ("b", start + 2 * pause, 3), every=every)
    assert find_overlaps(n1, sampled(("c", start, start + 2 * pause), offset=offset)) == []


def test_touching_holds_are_merged() -> None:
    assert merge_intervals([Hold(2, 3), Hold(0, 1), Hold(0.5, 1.5), Hold(1.5, 1.6)]) == [Hold(0, 1.6), Hold(2, 3)]


def test_holds_are_excused_from_guard_failure_until_recovery() -> None:
    later = 5 + GUARD_RECOVERY_SECONDS
    assert exclude_unguarded([Hold(0, 4), Hold(4.5, 6), Hold(7, later + 2)], [5]) == [
        Hold(0, 4),
        Hold(4.5, 5),
        Hold(later, later + 2),
    ]
