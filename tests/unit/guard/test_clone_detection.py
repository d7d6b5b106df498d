"""Test that a node does not start a group by its ownership token while a clone or its peer may be running it."""

from dataclasses import replace

import pytest

from hasys.config.policy_mode import TOKENS
from hasys.guard.state_file import AgentProcess, PersistentState
from hasys.lease.holder import ISOLATION_TTLS
from hasys.lease.wire import LeaderHint, encode
from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.observation.explanations import explain_fault
from tests.proofs import proves
from tests.support.guard.fakes import KEY, TIMING, GuardHarness
from tests.support.guard.probers import OTHER_MAC, FakeProber
from tests.support.guard.token_harness import APP, IP, PLAN, DeferredWriter, TokenHarness
from tests.support.messages import has_message

OWN, PEER = "10.77.0.1", "10.77.0.2"
WAIT_SECONDS = (ISOLATION_TTLS + 1) * TIMING.ttl


class BootedNode(TokenHarness):
    """A node that has just booted and whose agent has planned the group."""

    def __init__(
        self, *answered: str, token: bool = True, policy: str = "safe", stage: str = "", agent_delay: float = 1.0
    ) -> None:
        self.disk, self.prober = DeferredWriter(), FakeProber(answered)
        state, tokens = PersistentState(agent=AgentProcess(7, 99, "/cg/agent")), {"web": PLAN.epoch} if token else {}
        GuardHarness.__init__(self, state, disk=self.disk, tokens=tokens, policy=policy)
        self.guard.deps.prober, self.guard.deps.peer_addresses = self.prober, {OWN: PEER}
        self.holder.stage = stage
        self.guard.start()
        self.guard.agent_connected = True
        self.advance_isolated(agent_delay)
        self.guard.plan(PLAN)

    @property
    def is_serving(self) -> bool:
        return "web" in self.address_filter.held


@proves("S1a")
@pytest.mark.parametrize("policy", ["safe", "alone-allowed"])
@pytest.mark.parametrize("address", [OWN, IP.address])
def test_group_waits_until_duplicate_machine_is_gone(address: str, policy: str) -> None:
    node = BootedNode(address, policy=policy)
    node.advance_isolated(3 * WAIT_SECONDS)
    assert not node.is_serving
    assert f"{OTHER_MAC} answers for {address}" in node.guard.health().message
    node.prober.answered = ()
    node.advance_isolated(WAIT_SECONDS)
    assert node.is_serving
    assert node.guard.health().armed


@pytest.mark.parametrize("answered", [(OWN,), (OWN, IP.address), (IP.address,)])
def test_only_an_answer_for_the_own_address_is_called_a_clone(answered: tuple[str, ...]) -> None:
    """The peer answers for the group's address whenever an Active returns after a failover."""
    node = BootedNode(*answered)
    node.advance_isolated(WAIT_SECONDS)
    assert not node.is_serving
    assert has_message(node.guard.health().message, "guard.clone_detected") == (OWN in answered)


NO_CARRIER = InterfaceFault("eth0", FaultLevel.LINK, "no carrier")
NO_GATEWAY = InterfaceFault("eth0", FaultLevel.SILENT, "no response", ("n2",), gateway=True)


def boot_last_node(fault: InterfaceFault) -> BootedNode:
    node = BootedNode(stage=TOKENS)
    node.guard.set_network_faults((fault,))
    node.advance_isolated(2 * WAIT_SECONDS)
    return node


@pytest.mark.parametrize("fault", [NO_CARRIER, NO_GATEWAY])
def test_last_node_listens_on_a_working_network_before_it_starts(fault: InterfaceFault) -> None:
    node = boot_last_node(fault)
    health = node.guard.health()
    status = {"tokens": node.holder.tokens(), "armed": health.armed, "message": health.message}
    assert has_message(explain_fault("n1", "web", status, is_here=False), "guard.awaits_network")
    node.guard.set_network_faults(())
    node.advance_isolated(WAIT_SECONDS / 2)
    assert not node.is_serving
    node.advance_isolated(WAIT_SECONDS / 2)
    assert node.is_serving


@pytest.mark.parametrize("fault", [replace(NO_GATEWAY, gateway=False), replace(NO_CARRIER, interface="eth1")])
def test_last_node_starts_if_its_dead_peers_explain_the_fault(fault: InterfaceFault) -> None:
    assert boot_last_node(fault).is_serving


@pytest.mark.parametrize(
    ("interface", "stage", "is_remote", "waits"),
    [
        ("", TOKENS, True, True),
        ("lo", TOKENS, True, True),
        ("eth0", TOKENS, True, False),
        ("", TOKENS, False, False),
        ("", "", True, False),
    ],
)
def test_last_node_that_reaches_a_member_awaits_a_leader_unless_it_can_probe(
    interface: str, stage: str, is_remote: bool, waits: bool
) -> None:
    node = BootedNode(stage=stage)
    node.guard.plan(replace(PLAN, entries=(APP, replace(IP, interface=interface)) if interface else (APP,)))
    for _ in range(2 * ISOLATION_TTLS):
        last = node.sockets.sent[-1]
        hint = encode(LeaderHint("demo", "n1", last.seq, last.nonce, ""), KEY)
        node.guard.on_datagram(hint)  # The local store answers first, with the same bytes.
        node.guard.on_datagram(hint, remote=is_remote)
        node.advance_isolated(TIMING.ttl)
    assert ("web" not in node.holder.held_groups()) == waits
    assert has_message(node.guard.health().message, "guard.awaits_leader") == waits
    node.advance_isolated(WAIT_SECONDS)
    assert "web" in node.holder.held_groups()


def test_last_node_gives_a_late_agent_time_to_check_the_network() -> None:
    node = BootedNode(stage=TOKENS, agent_delay=WAIT_SECONDS)
    node.advance_isolated(WAIT_SECONDS / 2)
    assert not node.is_serving


def test_leader_starts_the_group_of_a_last_node_without_a_gateway() -> None:
    node = boot_last_node(NO_GATEWAY)
    node.advance(2.0, web=(PLAN.epoch, PLAN.version))
    assert node.is_serving
    assert node.guard.health().armed


@proves("S1a")
def test_clone_starts_nothing_when_it_receives_grants_for_original() -> None:
    node = BootedNode(OWN)
    node.advance(WAIT_SECONDS, web=(PLAN.epoch, PLAN.version))
    assert not node.is_serving


@proves("S1a")
def test_clone_never_confirms_a_grant() -> None:
    """Without a confirmation, no leader trusts the clone's reports."""
    node = BootedNode(OWN)
    node.advance(WAIT_SECONDS, web=(PLAN.epoch, PLAN.version))
    node.advance_isolated(2 * TIMING.ttl)
    node.advance(WAIT_SECONDS)
    assert {(k.confirmed, k.released, k.retained) for k in node.sockets.sent} == {(None, (), (("web", PLAN.epoch),))}


def test_clone_follows_leader_instead_of_token_once_original_is_gone() -> None:
    node = BootedNode(OWN)
    node.advance(WAIT_SECONDS)
    node.prober.answered = ()
    for _ in range(round(2 * WAIT_SECONDS / 0.02)):
        node.advance(0.02)
        assert not node.is_serving
    assert node.sockets.sent[-1].confirmed is not None


@pytest.mark.parametrize("answered", [(), (PEER,), (OWN, PEER, IP.address)], ids=["silence", "peer", "proxy ARP"])
def test_node_without_duplicate_starts_normally_and_stops_probing(answered: tuple[str, ...]) -> None:
    node = BootedNode(*answered)
    node.advance_isolated(WAIT_SECONDS - 1.0)
    assert node.is_serving
    probes = node.prober.probes
    node.advance_isolated(WAIT_SECONDS)
    assert node.prober.probes == probes


def test_grant_starts_group_even_when_foreign_machine_has_its_address() -> None:
    node = BootedNode(IP.address)
    node.advance(1.0, web=(PLAN.epoch, PLAN.version))
    assert node.is_serving


def test_failover_target_neither_probes_nor_waits() -> None:
    node = BootedNode(OWN, IP.address, token=False)
    node.grant(web=(PLAN.epoch, PLAN.version))
    assert (node.is_serving, node.prober.probes) == (True, 0)


def test_operator_override_starts_group_despite_duplicate() -> None:
    node = BootedNode(OWN)
    node.advance_isolated(WAIT_SECONDS)
    epoch = node.guard.start_override("web", PLAN.epoch + 1, "the other machine is a printer")
    node.guard.plan(replace(PLAN, epoch=epoch))
    node.advance_isolated(WAIT_SECONDS)
    assert node.is_serving


def test_node_accepts_grants_when_own_address_cannot_be_probed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FakeProber, "interfaces_of", lambda self, addresses: {})
    node = BootedNode()
    node.advance(1.0, web=(PLAN.epoch, PLAN.version))
    assert node.is_serving


@proves("S1a")
def test_clone_confirms_no_grant_when_its_link_comes_up_late() -> None:
    node = BootedNode()  # The address is configured, but the link carries nothing yet.
    node.prober.answered = (OWN,)
    node.advance(WAIT_SECONDS, web=(PLAN.epoch, PLAN.version))
    assert not node.is_serving
    assert node.sockets.sent[-1].confirmed is None


@proves("S1a")
def test_group_planned_late_waits_for_probe_of_its_address(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("hasys.guard.core.Guard.plan", lambda self, plan: "pending")
        node = BootedNode(IP.address)
    node.advance_isolated(WAIT_SECONDS)
    node.guard.plan(PLAN)
    node.advance_isolated(WAIT_SECONDS)
    assert not node.is_serving
    node.prober.answered = ()
    node.advance_isolated(WAIT_SECONDS)
    assert node.is_serving
