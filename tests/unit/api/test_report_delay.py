"""Test the estimate of a report's transit time, which needs no synchronized clocks."""

import itertools
import random

from hasys.api.server.report_transit_time import (
    DEADLINE_ROUNDING_SECONDS,
    SLICE_SECONDS,
    WINDOW_SECONDS,
    DelayEstimator,
)

CLOCK_OFFSET_SECONDS = 1_000_000.0
"""How far the receiver's clock is ahead of the sender's."""


class SimulatedLink:
    """A link that delivers reports to a ``DelayEstimator`` with a chosen send time and transit time."""

    def __init__(self) -> None:
        self.now = 0.0
        self.estimator = DelayEstimator(lambda: self.now)

    def deliver(self, sent: float, transit: float, session: str = "a", spent: float = 60.0, node: str = "n1") -> float:
        """Deliver a report that was sent at ``sent`` on the sender's clock, and return its estimated delay."""
        self.now = sent + CLOCK_OFFSET_SECONDS + transit
        return self.estimator.estimate_transit_seconds(node, session, sent, spent)


def test_first_report_has_zero_estimated_delay() -> None:
    assert SimulatedLink().deliver(0.0, 0.5) == 0.0


def test_delay_is_relative_to_fastest_report_of_last_minute() -> None:
    link = SimulatedLink()
    link.deliver(0.0, 0.001)
    assert abs(link.deliver(3.0, 0.250) - 0.249) < 1e-6
    assert abs(link.deliver(6.0, 0.001)) < 1e-6


def test_estimate_never_exceeds_transit_and_errs_by_at_most_fastest_transit() -> None:
    rng, link, transits = random.Random(1), SimulatedLink(), []
    for step in range(500):
        transit = rng.choice((0.0005, 0.002, 0.05, 0.4)) * rng.uniform(1, 2)
        transits.append((step * 3.0, transit))
        estimate = link.deliver(step * 3.0, transit)
        recent = [w for sent_at, w in transits if sent_at >= step * 3.0 - WINDOW_SECONDS + SLICE_SECONDS]
        assert -1e-6 <= estimate <= transit + 1e-6
        assert estimate >= transit - min(recent) - 1e-6


def test_estimate_adapts_to_paused_or_drifting_clock_within_window() -> None:
    link = SimulatedLink()
    link.deliver(0.0, 0.001)
    paused = 30.0  # seconds that the sender's clock stood still
    assert link.deliver(3.0, 0.001 + paused, spent=0.002) <= 0.002 + DEADLINE_ROUNDING_SECONDS
    for step in itertools.count(2):
        sent_at = step * 3.0
        estimate = link.deliver(sent_at, 0.001 + paused)
        if sent_at > WINDOW_SECONDS + SLICE_SECONDS:
            break
    assert abs(estimate) < 1e-6


def test_estimate_starts_over_for_new_session_or_other_node() -> None:
    link = SimulatedLink()
    link.deliver(1_000.0, 0.001)
    assert link.deliver(5.0, 0.001, session="b") == 0.0, "its machine was started again: a clock from zero"
    assert link.deliver(7.0, 0.5, node="n2") == 0.0
