"""Test policy changes, yields, freezing and survivors together, in random histories of a pair."""

import pytest

from hasys.lease.gateway_rights import GatewayRights
from tests.proofs import proves
from tests.sim.grants.combined import CombinedSimulation
from tests.sim.grants.world import Violation
from tests.sim.seeds import seed_range

pytestmark = [proves("S1a", "D2"), pytest.mark.slow]


def test_random_histories_have_one_holder_and_lose_no_write():
    histories = [CombinedSimulation(seed) for seed in seed_range(16)]
    for history in histories:
        history.run()
    counts = [
        (each.record.step, each.yield_count, each.world.thaw_count, each.takeover_count, each.survivor_count)
        for each in histories
    ]
    assert all(map(any, zip(*counts, strict=True))), "a mechanism that never acts is not tested"


def test_write_that_does_not_wait_for_the_record_is_lost(monkeypatch):
    monkeypatch.setattr(GatewayRights, "set_standalone", lambda *_: True)
    with pytest.raises(Violation, match="lost write"):
        CombinedSimulation(4).run()
