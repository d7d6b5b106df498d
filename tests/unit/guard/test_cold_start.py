"""Test that a granted group does not start beside a server that runs it without a store."""

import pytest

from hasys.guard.state_file import AgentProcess, PersistentState
from hasys.lease.connectivity_probe import NetworkPath, ProbeReply
from hasys.model.network_faults import FaultLevel, InterfaceFault
from tests.support.guard.fakes import GuardHarness
from tests.support.guard.probers import OTHER_MAC, FakeProber
from tests.support.guard.token_harness import IP, PLAN
from tests.support.messages import has_message

OWN = "10.77.0.1"


class BootedNode(GuardHarness):
    """A node that has a leader and a plan, and has heard neither the server n2 nor the witness."""

    def __init__(self, *answered: str) -> None:
        super().__init__(PersistentState(agent=AgentProcess(7, 99, "/cg/agent")))
        self.prober, deps = FakeProber(answered), self.guard.deps
        deps.cold_start_prober, deps.peer_addresses, deps.witnesses = self.prober, {OWN: "10.77.0.2"}, {"w"}
        self.sockets.probes = {("n2", 0): [], ("w", 0): []}
        self.guard.start()
        self.guard.agent_connected = True
        self.guard.plan(PLAN)

    def serves_after(self, seconds: float) -> bool:
        for _ in range(round(seconds / 0.05) + 1):
            self.guard.agent_seen_at = self.loop.time
            self.grant(web=(PLAN.epoch, PLAN.version))
            self.loop.advance(0.05)
        return "web" in self.address_filter.held


def test_group_waits_until_its_address_has_been_silent_for_a_while() -> None:
    node = BootedNode(IP.address)
    assert not node.serves_after(20)
    health = node.guard.health()
    assert has_message(health.message, "guard.address_in_use", mac=OTHER_MAC, address=IP.address)
    assert health.armed, "the node's other groups are not affected"
    node.prober.answered = ()
    assert not node.serves_after(4)
    assert node.serves_after(2)
    assert not node.guard.health().message


@pytest.mark.parametrize("answered", [(), (IP.address, OWN)], ids=["silence", "proxy"])
def test_group_starts_after_a_few_probes_and_is_not_probed_again(answered: tuple[str, ...]) -> None:
    node = BootedNode(*answered)
    assert not node.serves_after(0)
    assert node.serves_after(0.5)
    node.prober.answered, probes = [IP.address], node.prober.probes
    assert node.serves_after(3)
    assert node.prober.probes == probes


@pytest.mark.parametrize("hears_witness", [True, False])
def test_silence_on_a_dead_link_proves_nothing_unless_the_node_is_alone(hears_witness: bool) -> None:
    node = BootedNode()
    node.guard.set_network_faults((InterfaceFault(IP.interface, FaultLevel.LINK, "no carrier"),))
    if hears_witness:
        node.guard.store_prober.on_reply(ProbeReply("n1", 1, NetworkPath("w", 0, False)))
    assert node.serves_after(20) != hears_witness
    node.guard.set_network_faults(())
    assert node.serves_after(4) != hears_witness
    assert node.serves_after(2)


def test_failover_from_a_server_that_was_heard_is_not_delayed() -> None:
    node = BootedNode(IP.address)
    node.guard.store_prober.on_reply(ProbeReply("n1", 1, NetworkPath("n2", 0, False)))
    assert node.serves_after(0)
    assert not node.prober.probes
