"""A replica whose disk stalls repeatedly leaves the in-sync set, so that it cannot slow the application for long."""

from __future__ import annotations

import pytest

from hasys.replication.company import SLOW
from hasys.replication.stalls import StallMeter
from tests.sim.directories.stage import Stage


def _commit_for(stage: Stage, seconds: float, pause: float) -> None:
    """Call fsync in a loop, as a database does."""
    end = stage.clock.now + seconds
    while stage.clock.now < end and len(stage.members()) == 2:
        confirmed = stage.history.confirmations
        stage.app()._flush(stage.id("f"))
        while stage.history.confirmations == confirmed:
            assert stage.clock.step() < end + 10
        if pause:
            stage.run(pause)


@pytest.mark.parametrize(
    ("active", "standby", "pause", "is_dropped"),
    [
        pytest.param(0.01, 1.5, 0.0, True, id="the Standby stutters"),
        pytest.param(0.01, 1.5, 2.0, False, id="the application is mostly idle"),
        pytest.param(1.4, 1.5, 0.0, False, id="both disks are slow"),
        pytest.param(0.01, 0.1, 0.0, False, id="the Standby has a steady higher latency"),
    ],
)
def test_replica_is_dropped_only_if_it_stalls_the_application_most_of_the_time(
    active: float, standby: float, pause: float, is_dropped: bool
) -> None:
    stage = Stage()
    stage.make("f")
    stage.nodes["n1"].disk.slow, stage.nodes["n2"].disk.slow = active, standby
    _commit_for(stage, 30, pause)
    assert ("n2" not in stage.members()) == is_dropped
    assert any(SLOW in line for line in stage.log) == is_dropped


def test_pause_of_the_writer_itself_is_not_counted_against_the_replica() -> None:
    meter = StallMeter()
    meter.sample(7, 0.25)
    meter.sample(7, 60.0)
    assert meter.seconds < 1
