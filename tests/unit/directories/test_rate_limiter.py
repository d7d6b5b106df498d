"""Test that replication to a remote site does not saturate the WAN link, whatever its bandwidth."""

import pytest

from hasys.directories.worker.rate_limiter import MAX_QUEUE_DELAY_US, SAMPLE_SECONDS, UNLIMITED, next_rate

ROUTER_BUFFER_SECONDS = 0.25
"""The amount of traffic that the router can queue."""


@pytest.mark.parametrize("bandwidth", [20_000, 100_000, 1_000_000, 50_000_000])
def test_link_is_well_utilized_and_its_queue_stays_short(bandwidth: int) -> None:
    rate, queue, total_delivered, max_delay = UNLIMITED, 0.0, 0.0, 0.0
    for sample in range(200):
        sent = min(rate, 4 * bandwidth) * SAMPLE_SECONDS + queue
        delivered = min(sent, bandwidth * SAMPLE_SECONDS)
        queue = min(sent - delivered, bandwidth * ROUTER_BUFFER_SECONDS)
        rate = next_rate(rate, delivered / SAMPLE_SECONDS, round(queue / bandwidth * 1e6), True)
        if sample > 10:  # The limiter has found the bandwidth by now.
            total_delivered, max_delay = total_delivered + delivered, max(max_delay, queue / bandwidth)
    assert total_delivered > 0.85 * bandwidth * SAMPLE_SECONDS * 189
    assert max_delay < 3 * MAX_QUEUE_DELAY_US / 1e6


def test_idle_connection_keeps_its_rate() -> None:
    assert next_rate(UNLIMITED, 0.0, 10 * MAX_QUEUE_DELAY_US, False) == UNLIMITED
    assert next_rate(70_000, 0.0, 0, False) == 70_000
