"""Test an arbiter on a share or in a bucket: late writes, cached reads, reboots of the server, and mutations."""

from typing import Any

import pytest

from hasys.lease.arbiter_records import RecordRounds, Requests
from hasys.lease.disk_lock import ClaimBlock, DiskRound
from tests.proofs import proves
from tests.sim.grants.arbiter import AggressiveArbiterSimulation
from tests.sim.grants.arbiter_storage import BucketSimulation, StorageSimulation
from tests.sim.grants.two_node_scenarios import TwoNodeScenario
from tests.sim.grants.world import Violation
from tests.sim.seeds import seed_range

SEEDS = 3
"""``make histories`` runs thirty times as many."""
MAX_MUTATION_SEEDS = 60

on_both = pytest.mark.parametrize("kind", [StorageSimulation, BucketSimulation], ids=["share", "bucket"])


def variant(*bases: type, **attributes: object) -> Any:
    """Return a simulation class that combines the bases and replaces some of their attributes."""
    return type("Variant", bases, attributes)


def start_scenario(kind: type, seed: int = 0, **attributes: object) -> Any:
    scenario = variant(TwoNodeScenario, kind, **attributes)(seed)
    scenario.start()
    return scenario


@proves("S1a")
@pytest.mark.slow
@on_both
def test_group_is_never_active_twice_and_no_read_is_outdated(kind: type) -> None:
    for seed in seed_range(SEEDS):
        (variant(kind, AggressiveArbiterSimulation) if seed % 3 == 2 else kind)(seed).run()


@on_both
def test_reboot_of_the_storage_and_cut_link_move_nothing_and_power_loss_does(kind: type) -> None:
    scenario = start_scenario(kind)
    scenario.reboot_storage(seconds=4.0)
    scenario.assert_stays_active("n1", 6.0)
    scenario.cut_link()
    scenario.assert_stays_active("n1", 5.0)
    scenario.world.cuts.clear()
    scenario.assert_stays_active("n1", 3.0)
    scenario.set_power("n1", on=False)
    assert scenario.active_after(5.0) == "n2"


@on_both
def test_lone_node_stops_while_the_storage_reboots_and_then_resumes(kind: type) -> None:
    scenario = start_scenario(kind)
    scenario.set_power("n2", on=False)
    scenario.assert_stays_active("n1", 3.0)
    scenario.reboot_storage(seconds=4.0)
    assert scenario.active_after(3.0) is None
    assert scenario.active_after(6.0) == "n1"


def cut_link_behind_cache(kind: type, seed: int, **attributes: object) -> None:
    """Each node sees the other's writes only every few seconds. The link fails after the second time."""
    scenario = start_scenario(kind, seed, cache_seconds=4.0 + seed, **attributes)
    scenario.assert_stays_active("n1", 5.5 + 2 * seed)
    scenario.cut_link()
    scenario.active_after(10.0)


@on_both
def test_cache_never_gives_two_holders(kind: type) -> None:
    for seed in range(3):
        cut_link_behind_cache(kind, seed)


# ---------------------------------------------------------------------- Mutations


class WritesOneVersionAfterError(RecordRounds):
    def _outrank_abandoned_writes(self, block: ClaimBlock) -> Requests[None]:
        yield from ()


class SkipsReadAfterError(RecordRounds):
    def run(self, block: ClaimBlock | None) -> Requests[DiskRound | None]:
        self._is_settled = True
        return super().run(block)


class TrustsEveryRead(RecordRounds):
    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.detector.on_stale_read = lambda: None  # type: ignore[method-assign]


MUTATIONS = {
    "one-area-on-a-share": variant(StorageSimulation, areas=1),
    "one-version-after-an-error": variant(StorageSimulation, rounds_class=WritesOneVersionAfterError),
    "no-read-after-an-error": variant(StorageSimulation, rounds_class=SkipsReadAfterError),
    "put-without-if-match": variant(BucketSimulation, is_conditional=False),
}


def run_seeds(simulation: type) -> None:
    for seed in range(MAX_MUTATION_SEEDS):
        simulation(seed, focus="late-writes").run()


@pytest.mark.slow
@pytest.mark.parametrize("mutation", MUTATIONS)
def test_mutation_lets_a_late_write_replace_a_block(mutation: str) -> None:
    with pytest.raises(Violation, match="late write"):
        run_seeds(MUTATIONS[mutation])


@on_both
def test_undetected_cache_gives_two_holders(kind: type) -> None:
    with pytest.raises(Violation, match="S1a"):
        cut_link_behind_cache(kind, 0, rounds_class=TrustsEveryRead)
