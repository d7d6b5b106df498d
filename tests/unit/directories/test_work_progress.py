"""Test which long work on a replica counts as progress."""

from hasys.directories.protocol.pending_writes import MAX_BUSY_DISK_WAIT_SECONDS
from hasys.directories.worker.work_progress import WorkProgress


def test_only_new_steps_count_on_an_idle_disk() -> None:
    work = WorkProgress(lambda _: False)
    assert [work.sample(1.0, steps) for steps in (None, 0, 0, 5, None)] == [False, True, False, True, False]
    assert work.count == 2


def test_busy_disk_counts_for_a_limited_time_after_each_step() -> None:
    work, limit = WorkProgress(lambda _: True), MAX_BUSY_DISK_WAIT_SECONDS
    assert not work.sample(0, None)
    assert [work.sample(now, 0) for now in (1, limit, limit + 1)] == [True, True, False]
    assert all(work.sample(now, 1) for now in (limit + 2, 2 * limit))
