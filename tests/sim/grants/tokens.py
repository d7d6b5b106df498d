"""Simulate two voters under the ``safe`` policy, which uses ownership tokens instead of timed leases
(docs/development/architecture/pairs.md).

In addition to the common faults, the link between the nodes is cut, one node is powered off, or both are powered off
and one returns. At every step S1a must hold and no group may have its token on both disks. Every group must be served
once the faults have stopped.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any

from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_state import HolderState
from tests.sim.grants.consensus import Store
from tests.sim.grants.guard import TokenDisk
from tests.sim.grants.simulation import TIMINGS, Components, FaultProfile, LeaseSimulation
from tests.sim.grants.state import Assign, ClusterState, Command, RevokePrevious
from tests.sim.grants.world import Violation

TWO_NODE_PROFILES: Mapping[str, FaultProfile] = {
    "everything": FaultProfile((
        "restart_store", "reboot", "reboot", "restart_guard", "freeze", "cut", "link", "link", "degrade_network",
        "force_election", "move", "move", "blackout",
    ), 10),
    "moves": FaultProfile(("move", "move", "move", "link", "restart_guard", "degrade_network", "reboot"), 14),
    "power": FaultProfile(("reboot", "reboot", "blackout", "move", "move", "restart_guard", "link"), 12, (0.0,)),
    "freezes": FaultProfile(("freeze", "move", "restart_guard", "link"), 6, (0.003, 0.01), 1.2),
}  # fmt: skip

LINK = {("n1", "n2"), ("n2", "n1")}
"""Both directions of the link between the two nodes."""


class FastTokenHolder(LeaseHolder):
    """A lease holder that starts without quorum after less than two TTLs. Safety never depends on that delay."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.isolation_timeout = 1.6 * self.ttl


def token_components() -> Components:
    return Components(holder=FastTokenHolder)


class TwoNodeSimulation(LeaseSimulation):
    """One random history of two nodes. The lease holder of its components must accept tokens."""

    fault_profiles = TWO_NODE_PROFILES
    policy = "safe"

    def __init__(
        self, seed: int, components: Components | None = None, focus: str = "", *, trace: bool = False
    ) -> None:
        self.disks: dict[str, dict[str, int]] = {"n1": {}, "n2": {}}
        self.last_read: dict[str, ClusterState] = {}
        """The state that each agent read last. It survives a power loss."""
        self.selected_profile = self.fault_profiles[focus or [*self.fault_profiles][seed % len(self.fault_profiles)]]
        super().__init__(seed, components or token_components(), trace=trace)

    def configure(self) -> None:
        rng = self.world.rng
        self.fault_profile = self.selected_profile
        self.timing = TIMINGS["default"]
        self.nodes = self.voters = ("n1", "n2")
        self.groups = ("web", "db")[: rng.choice((1, 1, 2))]
        self.lag_probability = rng.choice((0.0, 0.0, 0.2))
        self.freeze_probability = rng.choice(self.fault_profile.freeze_probabilities)
        self.slow_disks = rng.random() < 0.4

    # ------------------------------------------------------------------ Components

    def make_holder(self, node: str, boot: str, restored: HolderState, remaining: dict[str, float]) -> LeaseHolder:
        rng = self.world.rng
        run_dir = self.machines[node].run_dir
        return self.components.holder(
            "sim", node, self.voters, self.timing, boot, lambda: rng.getrandbits(64), restored, remaining,
            policy=self.policy, tokens={**self.disks[node], **(run_dir.tokens if run_dir else {})},
        )  # fmt: skip

    def start_guard(self, name: str, *, wiped: bool) -> None:
        self.token_disk = TokenDisk(self.disks[name], self.disk_write_seconds, self.check_disks)
        super().start_guard(name, wiped=wiped)

    def disk_write_seconds(self) -> float:
        rng = self.world.rng
        return rng.uniform(0.0, 1.5) * self.ttl if self.slow_disks and rng.random() < 0.3 else rng.uniform(0.0, 0.01)

    def check_disks(self) -> None:
        for group in self.groups:
            if all(group in disk for disk in self.disks.values()):
                raise Violation(f"the token of {group} lies on two disks: {self.disks}")

    def read_state(self, node: str) -> ClusterState | None:
        """Return the state of a reachable store, or else the last state that the agent read.

        A store that has had no contact with a leader since it started has no state to offer.
        """
        states = [
            s.state
            for s in self.stores.values()
            if s.alive and s.applied and (s.name, node) not in self.world.cuts and s.name in (node, *self.nodes)
        ]
        if states:
            self.last_read[node] = self.world.rng.choice(states)
        return self.last_read.get(node)

    def next_command(self, store: Store, group: str) -> Command | None:
        """Return the next command for ``group``. An unreachable node never causes a failover."""
        now = store.time()
        facts = store.grantor.facts(now)
        healthy = [
            n for n in self.nodes if facts[n].confirming and facts[n].since_contact < store.timing.suspicion_timeout
        ]
        assignment = store.state.groups.get(group)
        if assignment is None:
            return Assign(group, 0, self.world.rng.choice(healthy), True) if healthy else None
        if facts[assignment.node].released.get(group, -1) >= assignment.epoch:
            return Assign(group, assignment.epoch, self.world.rng.choice(healthy), True) if healthy else None
        if not assignment.revoked and assignment.previous_node and self.world.rng.random() < 0.02:
            return RevokePrevious(group, assignment.epoch)
        return None

    # ------------------------------------------------------------------ Faults

    def link(self, name: str) -> None:
        """Cut the link between the two nodes for a while."""
        self.world.log("FAULT link cut")
        self.cut_link()
        self.later(self.world.rng.uniform(0.2, 4.0) * self.ttl, lambda: self.world.cuts.difference_update(LINK))

    def blackout(self, name: str) -> None:
        """Power both nodes off. Each returns at a random time, often while the link is cut."""
        if self.world.rng.random() < 0.5:
            self.link(name)
        for node in self.nodes:
            self.reboot(node)

    def set_power(self, name: str, *, on: bool) -> None:
        """Power a node on or off from a script."""
        machine = self.machines[name]
        assert machine.store is not None
        assert machine.guard is not None
        assert machine.kernel is not None
        if on:
            self.start_store(name)
            self.start_guard(name, wiped=True)
        else:
            machine.store.stop()
            machine.guard.stop()
            machine.kernel.power_off()

    def cut_link(self) -> None:
        self.world.cuts |= LINK

    def later(self, seconds: float, call: Any) -> None:
        self.world.at(self.world.now + seconds, partial(call))
