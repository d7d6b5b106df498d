"""Tests for deciding from snapshots of the primary whether commits wait long enough to count as downtime."""

from dataclasses import replace

import pytest

from hasys.resources.postgresql.commit_wait_tracker import MAX_BACKDATE_SECONDS, CommitWaitTracker
from hasys.resources.postgresql.replication_decisions import StandbyInfo
from hasys.resources.postgresql.synchronous_standby_names import PrimarySnapshot


def snapshot(*, waiting: bool = True, flushed: int = 10, age: float = 0.0) -> PrimarySnapshot:
    """Return a primary at position 100. Its synchronous standby is at ``flushed``, and another standby is current."""
    standbys = (
        StandbyInfo("n2", streams=True, priority=1, flushed=flushed),
        StandbyInfo("n3", streams=True, priority=0, flushed=100),
    )
    return PrimarySnapshot(
        standby_names='"n2"',
        is_overridden=False,
        is_crash_safe=True,
        flush_lsn=100,
        waiting=frozenset([7] if waiting else []),
        session_names=(),
        standbys=standbys,
        is_archive_failing=False,
        oldest_waiting_statement_seconds=age,
    )


IDLE, WAITING = snapshot(waiting=False), snapshot()
DISCONNECTED, ALONE = replace(WAITING, standbys=()), replace(IDLE, standby_names="", standbys=())


@pytest.mark.parametrize(
    ("samples", "since"),
    [
        pytest.param({0: IDLE, 1: WAITING, 2.4: WAITING}, None, id="the ordinary drop of a standby"),
        pytest.param({0: IDLE, 1: WAITING, 3: WAITING}, 1, id="a longer wait"),
        pytest.param({0: IDLE, 9: IDLE}, None, id="no client commits"),
        pytest.param({0: WAITING, 2: snapshot(flushed=11), 4: snapshot(flushed=12)}, None, id="a busy standby"),
        pytest.param({0: WAITING, 1: DISCONNECTED, 2: DISCONNECTED}, 0, id="the WAL sender times out"),
        pytest.param({0: WAITING, 2: WAITING, 3: IDLE}, 0, id="the client gives up"),
        pytest.param({0: WAITING, 2: WAITING, 3: snapshot(flushed=11)}, None, id="the standby returns"),
        pytest.param({0: WAITING, 2: WAITING, 3: ALONE}, None, id="the standby is dropped"),
        pytest.param(
            {0: snapshot(flushed=100), 2: snapshot(flushed=100), 3: snapshot(waiting=False, flushed=100)},
            None,
            id="the standby already had the WAL",
        ),
        pytest.param({0: snapshot(age=4), 0.6: WAITING}, -4, id="the wait began before the agent"),
        pytest.param({0: snapshot(age=900), 0.6: WAITING}, -MAX_BACKDATE_SECONDS, id="backdating is limited"),
        pytest.param({0: snapshot(age=900)}, None, id="a new agent sees a long statement commit"),
        pytest.param({0: IDLE, 1: snapshot(age=900), 3: WAITING}, 1, id="a long statement begins to wait"),
    ],
)
def test_start_of_reported_wait(samples: dict[float, PrimarySnapshot], since: float | None) -> None:
    tracker = CommitWaitTracker()
    for now, sample in samples.items():
        tracker.observe(sample, now)
    assert tracker.waiting_since == since
