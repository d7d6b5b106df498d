"""Deterministic two-node clusters for scripting the failure tables in docs/guides/two-servers.md under each policy."""

from collections.abc import Mapping
from typing import Any

from tests.sim.grants.arbiter import AggressiveArbiterSimulation, ArbiterSimulation
from tests.sim.grants.state import Assign
from tests.sim.grants.tokens import TwoNodeSimulation


class TwoNodeScenario(TwoNodeSimulation):
    """A cluster under the ``safe`` policy in which n1 serves ``web`` when the script starts."""

    def configure(self) -> None:
        super().configure()
        self.groups, self.lag_probability, self.freeze_probability, self.slow_disks = ("web",), 0.0, 0.0, False

    def next_command(self, store: Any, group: str) -> Any:
        return Assign(group, 0, "n1", True) if group not in store.state.groups else super().next_command(store, group)

    def start(self) -> None:
        self.world.run(3.0)
        assert self.world.active_node("web") == "n1"

    def assert_stays_active(self, node: str | None, seconds: float) -> None:
        """Run for ``seconds`` and assert throughout that the group is active on ``node``, or nowhere if it is
        ``None``.
        """
        deadline = self.world.now + seconds
        while self.world.now < deadline:
            self.world.run(self.world.now + 0.02)
            assert self.world.active_node("web") == node

    def active_after(self, seconds: float) -> str | None:
        """Run for ``seconds`` and return the node on which the group is then active."""
        self.world.run(self.world.now + seconds)
        return self.world.active_node("web")


class ArbiterScenario(TwoNodeScenario, ArbiterSimulation):
    """The same cluster under the ``arbiter`` policy."""


class AggressiveScenario(ArbiterScenario, AggressiveArbiterSimulation):
    """A scenario in which only the timing of n2's claims is random, once the script has enabled them."""

    claims_enabled = False

    def standby_groups(self, node: str) -> Mapping[str, float]:
        return super().standby_groups(node) if self.claims_enabled and node == "n2" else {}
