"""Test that the guard takes a live address under its filter, and releases it, without ever blocking it."""

import pytest

from hasys.guard.fence_plan_entries import Address, AddressEntry, CgroupEntry
from hasys.guard.protocol import Plan
from hasys.guard.state_file import PersistentState
from hasys.lease.holder_actions import StaleEpoch
from tests.support.guard.fakes import TIMING, GuardHarness

IP = AddressEntry("eth0", "10.77.0.100", "web-ip")
APP = CgroupEntry("/cg/groups/web/web-app", "web-app")
EMPTY, PLAN = Plan("web", 1, 7, ()), Plan("web", 1, 7, (IP, APP))


@pytest.fixture
def harness() -> GuardHarness:
    harness = GuardHarness(PersistentState())
    harness.guard.start()
    harness.guard.agent_connected = True
    harness.machine.existing |= {IP.address, APP.path}
    return harness


@pytest.fixture
def blocked(harness: GuardHarness, monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """Record after each change of the filter whether the address is blocked."""
    history, address_filter = [], harness.address_filter
    for name in ("install", "hold", "drop", "block"):

        def record(*args, method=getattr(address_filter, name), **kwargs) -> None:  # noqa: B008
            method(*args, **kwargs)
            history.append(IP.address in address_filter.filtered - address_filter.held.get("web", frozenset()))

        monkeypatch.setattr(address_filter, name, record)
    return history


def take_over(harness: GuardHarness) -> None:
    harness.grant(web=(1, 7))
    assert (harness.guard.plan(EMPTY), harness.guard.plan(PLAN)) == ("permitted", "permitted")


def test_address_is_never_blocked_from_takeover_to_detachment(harness: GuardHarness, blocked: list[bool]) -> None:
    take_over(harness)
    assert harness.address_filter.filtered == {IP.address}
    harness.guard.detach("web", 1, ())
    assert (set(blocked), harness.address_filter.filtered, harness.address_filter.held) == ({False}, set(), {})
    harness.loop.advance(10 * TIMING.ttl)
    assert harness.machine.existing == {IP.address, APP.path}
    with pytest.raises(StaleEpoch):
        harness.guard.plan(PLAN)


def test_adopted_group_is_fenced_when_its_lease_ends(harness: GuardHarness) -> None:
    take_over(harness)
    harness.loop.advance(10 * TIMING.ttl)
    assert harness.machine.existing == set()


def test_address_is_not_unblocked_without_a_permit(harness: GuardHarness, blocked: list[bool]) -> None:
    assert (harness.guard.plan(EMPTY), harness.guard.plan(PLAN)) == ("pending", "pending")
    assert (blocked[-1], harness.address_filter.held) == (True, {})


def test_standby_stops_filtering_an_address_that_the_other_manager_has_added(harness: GuardHarness) -> None:
    harness.guard.set_extra_filtered_addresses(frozenset({Address("eth0", IP.address)}))
    harness.guard.set_extra_filtered_addresses(frozenset())
    assert harness.address_filter.filtered == {IP.address}
    harness.guard.detach("web", 0, {IP.address})
    assert harness.address_filter.filtered == set()
