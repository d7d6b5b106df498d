"""Tests that the backoff of the work queue stays bounded."""

import pytest

from hasys.reconciler.work_queue import MAX_BACKOFF_SECONDS, WorkQueue


async def _reconcile(key: str) -> None:
    return None


@pytest.mark.parametrize("failures", [6, 1023, 1024, 10**6])
def test_backoff_stays_at_its_maximum_after_any_number_of_failures(failures: int) -> None:
    assert WorkQueue(_reconcile, jitter=lambda: 1.0)._compute_backoff_delay(failures) == MAX_BACKOFF_SECONDS
