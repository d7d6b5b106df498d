"""Test that a group with hundreds of addresses needs no more kernel queries than a group with a few."""

from collections.abc import Iterable

import pytest

from hasys.guard.fence_plan_entries import AddressEntry
from hasys.guard.protocol import Plan
from hasys.guard.state_file import AgentProcess, PersistentState
from tests.support.guard.fakes import GuardHarness

ENTRIES = tuple(AddressEntry("eth0", f"10.77.1.{i}", f"ip-{i}") for i in range(1, 201))


def test_release_and_plan_change_each_query_addresses_once(monkeypatch: pytest.MonkeyPatch) -> None:
    harness = GuardHarness(PersistentState(agent=AgentProcess(7, 99, "/cg/agent")))
    harness.guard.start()
    harness.grant(web=(1, 7))
    assert harness.guard.plan(Plan("web", 1, 7, ENTRIES)) == "permitted"
    harness.machine.existing |= {ENTRIES[0].address}
    query_sizes: list[int] = []
    present = harness.machine.present_addresses

    def counting_present(addresses: Iterable[str], interface: str = "") -> list[str]:
        query_sizes.append(len(list(addresses := list(addresses))))
        return present(addresses, interface)

    monkeypatch.setattr(harness.machine, "present_addresses", counting_present)
    assert harness.guard.release("web", 1) == ["ip-1: address 10.77.1.1 is still on eth0"]
    assert query_sizes == [200]
    harness.guard.plan(Plan("web", 1, 8, ENTRIES[100:]))
    assert query_sizes[1] == 100
    assert len(query_sizes) <= 3, "one more for what must stay gated"
