"""A short, fixed run of the life-cycle test. ``make lifecycle`` runs random steps on every topology."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.lifecycle.runner import run
from tests.lab.lifecycle.topologies import TOPOLOGIES
from tests.lab.lifecycle.workloads import WORKLOADS
from tests.lab.lifecycle.world import running_world

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]


def test_no_kind_of_data_is_lost_by_offline_work_or_a_blackout() -> None:
    script = ("offline-edit", "offline-promotion", "blackout")
    records = Path("out/lifecycle-witness")
    with running_world(TOPOLOGIES["witness"], list(WORKLOADS), print) as world:
        assert run(world, seed=1, script=script, records=records) == len(script) + 1
