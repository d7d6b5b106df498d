"""Test how the guard handles grants, plans, and failures of the kernel and the disk."""

from dataclasses import replace

import pytest

from hasys.guard import agent_restart
from hasys.guard.address_filter import FilterModified, LeaseExpired
from hasys.guard.fence_plan_entries import Address, AddressEntry, CgroupEntry
from hasys.guard.protocol import Plan, StoreEndpoint
from hasys.guard.state_file import AgentProcess, PersistentState
from hasys.lease.holder_actions import StaleEpoch
from hasys.lease.wire import DISK_FAILURE_PREFIX
from hasys.model.errors import Refused
from tests.proofs import proves
from tests.support.guard.fakes import TIMING, GuardHarness
from tests.support.messages import english, has_message, pattern

IP = AddressEntry("eth0", "10.77.0.100", "web-ip")
APP = CgroupEntry("/cg/groups/web/web-app", "web-app")
PLAN = Plan("web", 1, 7, (IP, APP))
AGENT = AgentProcess(7, 99, "/cg/agent")


@pytest.fixture
def harness() -> GuardHarness:
    harness = GuardHarness(PersistentState(agent=AGENT))
    harness.guard.start()
    return harness


def hold_group(harness: GuardHarness) -> None:
    """Plan the group ``web``, have it permitted, and create its resources."""
    harness.grant(web=(1, 7))
    assert harness.guard.plan(PLAN) == "permitted"
    harness.machine.existing |= {IP.address, APP.path}


@proves("T51")
def test_keepalives_go_to_current_stores(harness: GuardHarness) -> None:
    """node.yaml lists n1, n2 and w.

    The witness w was replaced, and the leader is a store that node.yaml does not list.
    """
    hold_group(harness)
    harness.guard.set_stores([StoreEndpoint("n1", ("10.0.0.1",), 7413), StoreEndpoint("w2", ("10.0.0.9",), 7413)], 1)
    assert [store.name for store in harness.sockets.stores] == ["n1", "w2"]
    harness.sockets.recipients.clear()
    harness.loop.advance(0.25)
    assert set(harness.sockets.recipients) == {("n1", "w2")}, "no answer is there, so all are asked"
    assert harness.holder.held_groups(), "a change of the members ends nothing"
    assert harness.address_filter.held == {"web": {IP.address}}


def test_keepalives_use_one_network_until_a_reply_is_missing(harness: GuardHarness) -> None:
    assert harness.sockets.used_all_networks == [True], "no store has responded yet"
    hold_group(harness)
    harness.sockets.used_all_networks.clear()
    harness.advance(1.0, web=(1, 7))
    assert set(harness.sockets.used_all_networks) == {False}
    harness.sockets.used_all_networks.clear()
    harness.loop.advance(2 * TIMING.keepalive)
    first, *retries = harness.sockets.used_all_networks
    assert not first
    assert set(retries) == {True}


def test_plan_is_persisted_and_filtered_before_it_is_permitted(harness: GuardHarness) -> None:
    assert harness.guard.plan(PLAN) == "pending"
    assert harness.state_file.saved.plans["web"].plan == PLAN
    assert IP.address in harness.address_filter.filtered
    assert harness.address_filter.held == {}


def test_address_added_back_to_permitted_plan_is_unblocked(harness: GuardHarness) -> None:
    """The plan keeps its version when, for example, the conflict that excluded an address has ended."""
    hold_group(harness)
    assert harness.guard.plan(replace(PLAN, entries=(APP,))) == "permitted"
    assert harness.address_filter.held == {"web": set()}
    assert harness.guard.plan(PLAN) == "permitted"
    assert harness.address_filter.held == {"web": {IP.address}}


def test_pushed_grant_unblocks_address_and_notifies_agent(harness: GuardHarness) -> None:
    harness.guard.plan(PLAN)
    harness.grant(web=(1, 7))
    assert harness.address_filter.held == {"web": {IP.address}}
    assert harness.events("permitted") == [{"event": "permitted", "group": "web", "epoch": 1}]
    assert harness.state_file.saved.plans["web"].permitted


def test_plan_permitted_in_reply_sends_no_event(harness: GuardHarness) -> None:
    hold_group(harness)
    assert harness.events("permitted") == []


@proves("S3")
@pytest.mark.parametrize("granted", [(1, 6), (1, 8), (2, 7)])
def test_grant_for_other_version_or_epoch_permits_nothing(harness: GuardHarness, granted: tuple[int, int]) -> None:
    harness.guard.plan(PLAN)
    harness.grant(web=granted)
    assert harness.address_filter.held == {}


def test_filter_timeout_follows_each_grant_and_never_exceeds_it(harness: GuardHarness) -> None:
    hold_group(harness)
    harness.advance(3.0, web=(1, 7))
    assert harness.address_filter.until["web"] <= harness.loop.time + TIMING.ttl
    assert harness.address_filter.until["web"] > harness.loop.time + TIMING.ttl / 2


def test_expired_lease_fences_within_budget_and_reports_release(harness: GuardHarness) -> None:
    hold_group(harness)
    partitioned_at = harness.loop.time
    harness.loop.advance(TIMING.ttl - TIMING.fence_budget + 0.001)
    assert harness.address_filter.held == {}
    assert harness.machine.existing == set()
    assert harness.machine.agents_killed == 1
    assert harness.state_file.saved.released_epochs == {"web": 1}
    assert harness.sockets.sent[-1].released == (("web", 1),)
    assert harness.loop.time < partitioned_at + TIMING.ttl


def test_revoking_pending_group_does_not_kill_agent(harness: GuardHarness) -> None:
    harness.guard.plan(PLAN)
    harness.machine.existing.add(IP.address)  # added early, still blocked
    harness.grant(web=(1, 6))
    harness.grant()
    assert harness.machine.agents_killed == 0
    assert harness.machine.existing == set()
    assert harness.state_file.saved.released_epochs == {"web": 1}


@proves("S1b")
def test_unkillable_group_is_never_reported_as_released(harness: GuardHarness) -> None:
    hold_group(harness)
    harness.machine.unkillable.add(APP.path)
    harness.grant()
    harness.advance(5.0)
    assert harness.guard.fences.blockers("web") == [english("guard_fence.processes_alive", path=APP.path)]
    assert not harness.guard.health().armed
    assert not harness.sockets.sent[-1].released
    with pytest.raises(Refused, match=pattern("guard.group_being_fenced")):
        harness.guard.plan(Plan("web", 2, 8, (IP,)))
    harness.machine.unkillable.clear()
    harness.advance(0.2)
    assert harness.sockets.sent[-1].released == (("web", 1),)
    assert harness.guard.health().armed


def test_release_lists_leftovers_and_keeps_addresses_blocked(harness: GuardHarness) -> None:
    hold_group(harness)
    leftovers = harness.guard.release("web", 1)
    assert leftovers == [
        "web-ip: address 10.77.0.100 is still on eth0",
        english("guard_fence.leftover_processes", resource="web-app", path=APP.path),
    ]
    harness.advance(0.5, web=(1, 7))
    assert harness.address_filter.held == {}
    assert harness.guard.permit_state("web", 1) == "pending"
    harness.machine.existing.clear()
    assert harness.guard.release("web", 1) == []
    assert harness.sockets.sent[-1].released == (("web", 1),)
    with pytest.raises(StaleEpoch, match=pattern("lease.epoch_released")):
        harness.guard.permit_state("web", 1)


def test_release_is_not_reported_until_persisted(harness: GuardHarness) -> None:
    hold_group(harness)
    harness.machine.existing.clear()
    harness.state_file.full = True
    with pytest.raises(Refused, match="No space left"):
        harness.guard.release("web", 1)
    assert not harness.sockets.sent[-1].released
    assert not harness.guard.health().armed


def test_fence_is_not_reported_until_persisted(harness: GuardHarness) -> None:
    hold_group(harness)
    harness.state_file.full = True
    harness.grant()
    harness.advance(1.0)
    assert harness.machine.existing == set()
    assert not harness.sockets.sent[-1].released
    harness.state_file.full = False
    harness.advance(0.2)
    assert harness.sockets.sent[-1].released == (("web", 1),)


def test_plan_is_refused_without_effect_when_it_cannot_be_stored(harness: GuardHarness) -> None:
    harness.state_file.full = True
    with pytest.raises(Refused, match=pattern("guard.plan_save_failed", output="No space left")):
        harness.guard.plan(PLAN)
    assert harness.guard.persistent_state.plans == {}
    assert harness.address_filter.filtered == frozenset()


def test_plan_is_refused_and_dropped_when_addresses_cannot_be_filtered(harness: GuardHarness) -> None:
    harness.address_filter.broken = True
    with pytest.raises(Refused, match="no memory"):
        harness.guard.plan(PLAN)
    assert harness.state_file.saved.plans == {}
    assert not harness.guard.health().armed
    harness.address_filter.broken = False
    assert harness.guard.plan(PLAN) == "pending"
    assert harness.guard.health().armed


def test_node_without_address_filter_refuses_addresses_but_accepts_processes() -> None:
    harness = GuardHarness()
    harness.guard.deps.address_filter = None
    harness.guard.deps.filter_error = "no nftables here"
    with pytest.raises(Refused, match="no nftables here"):
        harness.guard.plan(PLAN)
    assert harness.guard.plan(Plan("web", 1, 7, (APP,))) == "pending"


def test_older_plan_is_refused(harness: GuardHarness) -> None:
    harness.guard.plan(Plan("web", 2, 7, ()))
    with pytest.raises(StaleEpoch):
        harness.guard.plan(PLAN)


def test_address_that_cannot_be_unblocked_in_time_fences_only_its_group(harness: GuardHarness) -> None:
    harness.grant(web=(1, 7), db=(1, 7))
    harness.guard.plan(Plan("db", 1, 7, ()))
    harness.address_filter.next_error = LeaseExpired("gate: too late")
    with pytest.raises(StaleEpoch):
        harness.guard.plan(PLAN)
    assert harness.state_file.saved.released_epochs == {"web": 1}
    assert harness.guard.permit_state("db", 1) == "permitted"


def test_externally_removed_filter_is_repaired_without_fencing(harness: GuardHarness) -> None:
    hold_group(harness)
    harness.address_filter.next_error = FilterModified("gate: gone")
    harness.advance(0.1, web=(1, 7))
    assert harness.address_filter.stats.reinstalled == 1
    assert harness.address_filter.held == {"web": {IP.address}}
    assert harness.state_file.saved.released_epochs == {}


def test_held_groups_are_fenced_when_filter_cannot_be_repaired(harness: GuardHarness) -> None:
    hold_group(harness)
    harness.address_filter.intact_result, harness.address_filter.broken = False, True
    harness.guard.on_nft_change()
    assert harness.state_file.saved.released_epochs == {"web": 1}
    assert harness.machine.existing == set()


def test_connected_but_unresponsive_agent_is_not_reported_as_alive(harness: GuardHarness) -> None:
    harness.guard.agent_connected, harness.guard.agent_seen_at = True, harness.loop.time
    harness.guard.set_network_faults(())
    harness.loop.advance(TIMING.agent_grace / 2 - 0.1)
    assert harness.guard.health().agent_connected
    harness.loop.advance(0.2)
    assert not harness.guard.health().agent_connected


def test_groups_are_fenced_when_agent_is_absent_beyond_grace_period(harness: GuardHarness) -> None:
    hold_group(harness)
    absent_since, harness.replaceable = harness.loop.time, ("web",)
    while harness.loop.time < absent_since + TIMING.agent_grace - 0.1:
        harness.loop.advance(0.02)
        harness.grant(web=(1, 7))
    assert harness.address_filter.held == {"web": {IP.address}}
    while harness.loop.time < absent_since + TIMING.agent_grace + 1.1:
        harness.loop.advance(0.02)
        harness.grant(web=(1, 7))
    assert harness.state_file.saved.released_epochs == {"web": 1}
    assert has_message(harness.events("revoked")[0]["reason"], "guard.agent_unresponsive")


def seconds_until_fenced_without_agent(harness: GuardHarness) -> float:
    absent_since = harness.loop.time
    while harness.address_filter.held and harness.loop.time < absent_since + 2 * agent_restart.GRACE_SECONDS:
        harness.loop.advance(0.05)
        harness.grant(web=(1, 7))
    return harness.loop.time - absent_since


@pytest.mark.parametrize(
    ("announced", "connected", "expected"),
    [
        pytest.param(0, -100, agent_restart.GRACE_SECONDS, id="restarting"),
        pytest.param(-2, -1, TIMING.agent_grace, id="next agent has connected"),
        pytest.param(-90, -100, TIMING.agent_grace, id="restart never happened"),
        pytest.param(1000, -100, TIMING.agent_grace, id="time of an earlier boot"),
    ],
)
def test_announced_restart_extends_grace_period_of_agent(
    harness: GuardHarness, announced: float, connected: float, expected: float
) -> None:
    hold_group(harness)
    now, harness.replaceable = harness.loop.time, ("web",)
    harness.guard.deps.agent_restart_announced_at = lambda: now + announced
    harness.guard.agent_connected_at = now + connected
    assert seconds_until_fenced_without_agent(harness) == pytest.approx(expected + 0.5, abs=0.6)


def test_fence_is_logged_once_with_its_groups_and_reason(harness: GuardHarness) -> None:
    lines: list[str] = []
    harness.guard.deps.log = lines.append
    hold_group(harness)
    seconds_until_fenced_without_agent(harness)
    harness.loop.advance(3)
    assert lines == [f"giving up web: {harness.events('revoked')[0]['reason']}"]


def test_address_stays_filtered_until_removed_from_interface(harness: GuardHarness) -> None:
    harness.guard.set_extra_filtered_addresses(frozenset({Address("eth0", "10.77.0.9")}))
    harness.machine.existing.add("10.77.0.9")
    harness.guard.set_extra_filtered_addresses(frozenset())
    assert harness.address_filter.filtered == {"10.77.0.9"}
    harness.machine.existing.clear()
    harness.guard.on_link_change()
    assert harness.address_filter.filtered == frozenset()


def test_all_interfaces_except_bridge_ports_are_filtered(harness: GuardHarness) -> None:
    harness.guard.plan(PLAN)
    assert harness.address_filter.address_interfaces == {"eth0"}
    assert harness.address_filter.other_interfaces == {"eth1"}


def test_guard_restarted_before_lease_expiry_keeps_its_groups(harness: GuardHarness) -> None:
    state = PersistentState(agent=AGENT).with_plan(PLAN).with_permitted("web")
    restarted = GuardHarness(state, remaining={"web": 0.8})
    restarted.machine.existing |= {IP.address, APP.path}
    restarted.address_filter.held["web"] = frozenset({IP.address})
    restarted.guard.start()
    assert restarted.sockets.sent[-1].held == (("web", 1),)
    restarted.advance(2.0, web=(1, 7))
    assert restarted.address_filter.held == {"web": {IP.address}}
    assert restarted.state_file.saved.released_epochs == {}


def test_guard_restarted_after_lease_expiry_fences_before_first_keepalive() -> None:
    restarted = GuardHarness(PersistentState(agent=AGENT).with_plan(PLAN).with_permitted("web"))
    restarted.machine.existing |= {IP.address, APP.path}
    restarted.guard.start()
    assert restarted.sockets.sent[0].released == (("web", 1),)
    assert restarted.sockets.sent[0].held == ()
    assert restarted.machine.existing == set()


def test_pending_plan_stays_pending_across_restart() -> None:
    restarted = GuardHarness(PersistentState(agent=AGENT).with_plan(PLAN))
    restarted.guard.start()
    assert restarted.state_file.saved.released_epochs == {}
    restarted.grant(web=(1, 7))
    assert restarted.guard.permit_state("web", 1) == "permitted"


def test_foreign_datagram_is_counted_and_dropped(harness: GuardHarness) -> None:
    harness.guard.on_datagram(b"garbage" * 20)
    assert harness.guard.counts == {"not-ours": 1}


def test_problem_of_another_process_is_reported_without_disarming_guard(harness: GuardHarness) -> None:
    problems = ["store: no space left"]
    harness.guard.deps.node_problem = lambda: problems[-1]
    harness.advance(2.0)
    assert harness.sockets.sent[-1].health.armed
    assert harness.sockets.sent[-1].health.message == "store: no space left"
    problems.append("")
    harness.advance(2.0)
    assert harness.sockets.sent[-1].health.message == ""


def test_disk_failure_is_reported(harness: GuardHarness) -> None:
    harness.guard.deps.node_problem = lambda: f"{DISK_FAILURE_PREFIX}No space left on device"
    harness.advance(2.0)
    assert harness.sockets.sent[-1].health.disk_failed
    assert "No space left" in harness.sockets.sent[-1].health.message


def test_group_fenced_during_filter_repair_is_not_unblocked_again(harness: GuardHarness) -> None:
    hold_group(harness)
    assert harness.guard.plan(replace(PLAN, version=8)) == "pending"
    harness.address_filter.next_error, harness.address_filter.broken = FilterModified("gone"), True
    before = len(harness.events("permitted"))
    harness.grant(web=(PLAN.epoch, 8))
    assert harness.events("revoked")
    assert harness.address_filter.held == {}
    assert len(harness.events("permitted")) == before
