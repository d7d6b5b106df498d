"""A node does not start a group by its token while a clone of it, or its peer, may be running that group."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

import pytest

from hasys.guard.duplicates import Claim
from hasys.guard.entries import Address
from hasys.guard.plan import Agent, Book
from hasys.lease.keeping import ALONE_AFTER
from tests.proofs import proves
from tests.unit.guard.fakes import TIMING, Bench
from tests.unit.guard.test_tokens import IP, PLAN, LaterDisk, TokenBench

OWN, PEER, OTHER = "10.77.0.1", "10.77.0.2", "02:00:00:00:00:09"
WAIT = (ALONE_AFTER + 1) * TIMING.ttl


class FakeProber:
    """A network in which one other machine answers for ``answered``."""

    def __init__(self, answered: Collection[str]) -> None:
        self.answered = answered
        self.probes = 0

    def interfaces_of(self, addresses: Collection[str]) -> Mapping[str, str]:
        return dict.fromkeys(addresses, "eth0")

    def exchange(self, targets: Collection[Address]) -> list[Claim]:
        self.probes += 1
        return [Claim(target.address, OTHER) for target in targets if target.address in self.answered]


class Booted(TokenBench):
    """A node that has just booted, and whose agent has planned the group."""

    def __init__(self, *answered: str, token: bool = True, policy: str = "safe") -> None:
        self.disk, self.prober = LaterDisk(), FakeProber(answered)
        book, kept = Book(agent=Agent(7, 99, "/cg/agent")), {"web": PLAN.epoch} if token else {}
        Bench.__init__(self, book, disk=self.disk, kept=kept, policy=policy)
        self.guard.parts.prober, self.guard.parts.peer_addresses = self.prober, {OWN: PEER}
        self.guard.start()
        self.guard.agent_here = True
        self.silence(1.0)
        self.guard.plan(PLAN)

    @property
    def serves(self) -> bool:
        return "web" in self.gate.held


@proves("S1a")
@pytest.mark.parametrize("policy", ["safe", "alone-allowed"])
@pytest.mark.parametrize("address", [OWN, IP.address])
def test_a_group_waits_until_the_other_machine_is_gone(address: str, policy: str) -> None:
    node = Booted(address, policy=policy)
    node.silence(3 * WAIT)
    assert not node.serves
    assert f"{OTHER} answers for {address}" in node.guard.health().message
    node.prober.answered = ()
    node.silence(WAIT)
    assert node.serves
    assert node.guard.health().armed


@proves("S1a")
def test_a_clone_that_receives_the_grants_of_its_original_starts_nothing() -> None:
    node = Booted(OWN)
    node.advance(WAIT, web=(PLAN.epoch, PLAN.version))
    assert not node.serves


@proves("S1a")
def test_a_clone_never_confirms_a_grant_so_that_no_leader_believes_its_reports() -> None:
    node = Booted(OWN)
    node.advance(WAIT, web=(PLAN.epoch, PLAN.version))
    node.silence(2 * TIMING.ttl)
    node.advance(WAIT)
    assert {(k.confirmed, k.released, k.bound) for k in node.network.sent} == {(None, (), (("web", PLAN.epoch),))}


def test_a_clone_whose_original_is_gone_obeys_the_leader_instead_of_its_token() -> None:
    node = Booted(OWN)
    node.advance(WAIT)
    node.prober.answered = ()
    for _ in range(round(2 * WAIT / 0.02)):
        node.advance(0.02)
        assert not node.serves
    assert node.network.sent[-1].confirmed is not None


@pytest.mark.parametrize("answered", [(), (PEER,), (OWN, PEER, IP.address)], ids=["silence", "peer", "proxy ARP"])
def test_a_node_without_a_duplicate_starts_as_usual_and_then_stops_probing(answered: tuple[str, ...]) -> None:
    node = Booted(*answered)
    node.silence(WAIT - 1.0)
    assert node.serves
    probes = node.prober.probes
    node.silence(WAIT)
    assert node.prober.probes == probes


def test_a_grant_starts_a_group_whose_address_a_foreign_machine_has_taken() -> None:
    node = Booted(IP.address)
    node.advance(1.0, web=(PLAN.epoch, PLAN.version))
    assert node.serves


def test_the_target_of_a_failover_neither_probes_nor_waits() -> None:
    node = Booted(OWN, IP.address, token=False)
    node.grant(web=(PLAN.epoch, PLAN.version))
    assert (node.serves, node.prober.probes) == (True, 0)


def test_an_operator_can_start_the_group_all_the_same() -> None:
    node = Booted(OWN)
    node.silence(WAIT)
    epoch = node.guard.swear("web", PLAN.epoch + 1, "the other machine is a printer")
    node.guard.plan(replace(PLAN, epoch=epoch))
    node.silence(WAIT)
    assert node.serves


def test_a_node_whose_own_address_cannot_be_probed_accepts_grants(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FakeProber, "interfaces_of", lambda self, addresses: {})
    node = Booted()
    node.advance(1.0, web=(PLAN.epoch, PLAN.version))
    assert node.serves


@proves("S1a")
def test_a_clone_whose_link_comes_up_late_confirms_no_grant() -> None:
    node = Booted()  # The address is configured, but the link carries nothing yet.
    node.prober.answered = (OWN,)
    node.advance(WAIT, web=(PLAN.epoch, PLAN.version))
    assert not node.serves
    assert node.network.sent[-1].confirmed is None


@proves("S1a")
def test_a_group_that_is_planned_late_waits_for_the_probe_of_its_address(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("hasys.guard.core.Guard.plan", lambda self, plan: "pending")
        node = Booted(IP.address)
    node.silence(WAIT)
    node.guard.plan(PLAN)
    node.silence(WAIT)
    assert not node.serves
    node.prober.answered = ()
    node.silence(WAIT)
    assert node.serves
