"""A deterministic pair behind a router, for scripted histories of the ``gateway`` policy. The TTL is one second."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from hasys.lease.wire import Grant
from tests.sim.grants.gateway import GatewayComponents, GatewaySimulation
from tests.sim.grants.gateway_network import peer_of
from tests.sim.grants.state import Assign, Command, ConfirmFenced
from tests.sim.grants.tokens import LINK
from tests.sim.grants.two_node_scenarios import TwoNodeScenario
from tests.sim.grants.world import Violation

HOME_NODES = {"web": "n1", "db": "n2"}


class GatewayScenario(TwoNodeScenario, GatewaySimulation):
    """A cluster in which n1 serves ``web`` and n2 is armed for it. With two groups, n2 also serves ``db``."""

    def __init__(self, seed: int = 0, components: GatewayComponents | None = None, *, groups: int = 1) -> None:
        self.group_count = groups
        self.record_seconds: dict[str, float] = {}
        """The duration of each node's writes of its records, if it is not the usual few milliseconds."""
        self.token_seconds = 0.005
        self.without_grants: set[str] = set()
        super().__init__(seed, components)
        self.wait_until_armed()
        self.run_for(0.5)
        assert self.world.active_node("web") == "n1"

    def configure(self) -> None:
        super().configure()
        self.groups, self.network.has_direct_link = tuple(HOME_NODES)[: self.group_count], False

    def next_command(self, store: Any, group: str) -> Command | None:
        if group not in store.state.groups:
            return Assign(group, 0, HOME_NODES[group], True)
        return super().next_command(store, group)

    def record_write_seconds(self, node: str) -> float:
        return self.record_seconds.get(node, 0.005)

    def disk_write_seconds(self) -> float:
        return self.token_seconds

    def deliver(self, leader: str, grant: Grant) -> None:
        if grant.node not in self.without_grants:
            super().deliver(leader, grant)

    # ------------------------------------------------------------------ Waiting
    def run_for(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)

    def wait_until(self, condition: Callable[[], object], limit: float = 15.0) -> float:
        """Run until the condition holds, and return how long that took. Raise a ``Violation`` after the limit."""
        started_at = self.world.now
        while not condition():
            if self.world.now > started_at + limit:
                raise Violation(f"L1: the expected state was not reached within {limit} s")
            self.run_for(0.002)
        return self.world.now - started_at

    def wait_until_active(self, node: str | None, group: str = "web") -> float:
        return self.wait_until(lambda: self.world.active_node(group) == node)

    def wait_until_armed(self) -> None:
        def is_armed(group: str) -> bool:
            node = self.world.active_node(group)
            return node is not None and group in self.processes[peer_of(node)].rights.armed_groups()

        self.wait_until(lambda: all(map(is_armed, self.groups)))

    def wait_until_sole_owner(self, node: str) -> float:
        return self.wait_until(lambda: self.processes[node].rights.is_sole_owner("web"))

    def assert_writes_are_acknowledged(self, group: str = "web") -> None:
        before = self.counters[group].acknowledged
        self.wait_until(lambda: self.counters[group].acknowledged > before, 1.0)

    # ------------------------------------------------------------------ Faults
    def set_cable(self, node: str, *, send_loss: float = 1.0, receive_loss: float = 1.0) -> None:
        self.network.send_loss[node], self.network.receive_loss[node] = send_loss, receive_loss
        self.network.apply_to_stores()

    def repair_cable(self, node: str) -> None:
        self.set_cable(node, send_loss=0.0, receive_loss=0.0)

    def split_network(self) -> None:
        """Violate assumption G: both nodes get their echoes, but nothing passes between them."""
        self.network.is_split = True
        self.network.apply_to_stores()

    def separate_stores(self) -> None:
        """Prevent a leader, although the heartbeats pass."""
        self.world.cuts |= LINK

    def repair_everything(self) -> None:
        self.record_seconds.clear()
        for node in self.powered_off:
            self.set_power(node, on=True)
        for counter in self.counters.values():
            counter.is_replicating = True
        self.heal()

    def power_cycle(self, node: str) -> None:
        self.set_power(node, on=False)
        self.set_power(node, on=True)

    def kill_guard(self, node: str) -> None:
        self.processes[node].guard.stop()

    def force(self, node: str) -> None:
        """Start an operator's quorum override of ``web``."""
        guard = self.processes[node].guard
        guard.execute(partial(guard.start_override, "web", self.final.groups["web"].epoch + 1))

    def confirm_fenced(self, node: str) -> None:
        """Confirm that the node is off, and assign ``web`` to its peer."""
        fence = ConfirmFenced(node, self.processes[node].holder.boot)
        for command in (fence, Assign("web", self.final.groups["web"].epoch, peer_of(node), True)):
            for store in self.leaders():
                store.execute(partial(store.propose, command))
            self.run_for(0.2)

    def pass_some_echoes(self, node: str, *, passing: int, of: int) -> None:
        """From now on, let only ``passing`` in every ``of`` echoes of the node return."""
        send_echo, count = self.network.send_echo, 0

        def send_some(sender: str, deliver: Callable[[], None]) -> None:
            nonlocal count
            count += sender == node
            if sender != node or count % of < passing:
                send_echo(sender, deliver)

        self.network.send_echo = send_some  # type: ignore[method-assign, assignment]

    def allow_two_holders(self) -> None:
        """Stop checking S1a and the data, for a history that violates the assumption on purpose."""
        self.counters.clear()
        activate = self.world.activate

        def activate_anyway(group: str, node: str, until: float, epoch: int) -> None:
            with suppress(Violation):
                activate(group, node, until, epoch)
            self.world.active[group][node] = until, epoch

        self.world.activate = activate_anyway  # type: ignore[method-assign]

    def active_nodes(self) -> set[str]:
        return {node for node, (end, _) in self.world.active["web"].items() if end > self.world.now}
