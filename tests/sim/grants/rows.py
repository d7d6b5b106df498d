"""Two nodes without chance, for scripts: the rows of docs/two-nodes.md, whatever the policy."""

from __future__ import annotations

from typing import Any

from tests.sim.grants.arbiter import ArbiterSimulation
from tests.sim.grants.state import Assign
from tests.sim.grants.tokens import TwoNodeSimulation


class TwoNodeScenario(TwoNodeSimulation):
    """Policy safe: n1 serves ``web`` when the script begins."""

    def configure(self) -> None:
        super().configure()
        self.groups, self.lag_probability, self.freeze_probability, self.slow_disks = ("web",), 0.0, 0.0, False

    def next_command(self, store: Any, group: str) -> Any:
        return Assign(group, 0, "n1", True) if group not in store.state.groups else super().next_command(store, group)

    def start(self) -> None:
        self.world.run(3.0)
        assert self.world.active_node("web") == "n1"

    def assert_stays_active(self, node: str | None, seconds: float) -> None:
        """Who speaks, asked all the time."""
        deadline = self.world.now + seconds
        while self.world.now < deadline:
            self.world.run(self.world.now + 0.02)
            assert self.world.active_node("web") == node

    def active_after(self, seconds: float) -> str | None:
        """Who speaks then."""
        self.world.run(self.world.now + seconds)
        return self.world.active_node("web")


class ArbiterScenario(TwoNodeScenario, ArbiterSimulation):
    """Policy arbiter."""
