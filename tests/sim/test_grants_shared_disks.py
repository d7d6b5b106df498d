"""Test S1b for shared disks.

The leader trusts the reports of a reachable guard, and waits for an unreachable one until its machine must have reset.
"""

import pytest

from hasys.lease.grantor import Grantor
from tests.proofs import proves
from tests.sim.grants.shared_disks import UNMOUNT_TIMEOUT_SECONDS, DiskGuard, SharedDiskSimulation
from tests.sim.grants.simulation import Components
from tests.sim.seeds import assert_caught, seed_range

pytestmark = proves("S1b")

SEED_COUNT = 20
"""``make histories`` runs thirty times as many."""


class IgnoresLingeringMounts(Grantor):
    """Ignores what a running guard reports about its disks and considers only the expiry of its grant."""

    def _withheld_by_report_until(self, node: str, group: str) -> float:
        return float("-inf")


class NeverResets(SharedDiskSimulation):
    """Never resets a machine, so a hung unmount can last indefinitely."""

    def is_unmount_overdue(self, guard: DiskGuard, group: str) -> bool:
        return False


class CountsFromFenceStart(SharedDiskSimulation):
    """Resets the machine one ``unmountTimeout`` plus one TTL after the fence started, instead of after its last
    contact.
    """

    def is_unmount_overdue(self, guard: DiskGuard, group: str) -> bool:
        started_at = self.fence_starts.setdefault((guard, group), guard.time())
        return (
            group,
            guard.node,
        ) in self.shared.mounts and guard.time() >= started_at + UNMOUNT_TIMEOUT_SECONDS + self.ttl

    def configure(self) -> None:
        super().configure()
        self.fence_starts: dict[tuple[DiskGuard, str], float] = {}


@pytest.mark.slow
def test_disk_is_never_used_on_two_nodes_and_groups_are_served_after_faults_end() -> None:
    resets = 0
    for seed in seed_range(SEED_COUNT):
        simulation = SharedDiskSimulation(seed, trace=True)
        simulation.run()
        resets += any("ENDS ITSELF" in line for line in simulation.world.trace)
    assert resets > 2, "else silence of the checker would mean little"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("simulation_class", "components", "seeds"),
    [
        (SharedDiskSimulation, Components(grantor=IgnoresLingeringMounts), range(60, 80)),
        (NeverResets, Components(), range(20, 30)),
        (CountsFromFenceStart, Components(), range(20, 30)),
    ],
    ids=["believes-time", "never-ends", "counts-from-its-fence"],
)
def test_mutation_is_detected(
    simulation_class: type[SharedDiskSimulation], components: Components, seeds: range
) -> None:
    def run(seed: int, variant: tuple[type[SharedDiskSimulation], Components]) -> None:
        variant[0](seed, variant[1]).run()

    assert_caught(run, (simulation_class, components), (SharedDiskSimulation, Components()), seeds, "S1b")
