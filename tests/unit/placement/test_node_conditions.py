"""Test when a node counts as lost: in time for the failover, but never for a brief outage or a leader change."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, Node, Role
from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.model.placement_records import Assignment, GroupRecord, NodeState
from hasys.model.timing import PROFILES, Timing
from hasys.placement.node_conditions import cold_start_grace_seconds, discovery_timeout, node_loss_deadline
from hasys.placement.node_decisions import BOOT_SECONDS
from tests.support.messages import english
from tests.support.placement.builders import make_node, with_changes
from tests.support.placement.decisions import condition_at, decide

ALL_PROFILES = pytest.mark.parametrize("timing", PROFILES.values(), ids=list(PROFILES))


def node_seen_at(at: float, *, confirmed: float | None = None) -> Node:
    return make_node("n1", at, confirmed=at if confirmed is None else confirmed)


def leader_view(timing: Timing, *, since: float = 0.0, silent_since: float = 0.0, cold: bool = False) -> ClusterView:
    return ClusterView(timing, leader_since=since, silent_since=silent_since, now=since, cold=cold)


@ALL_PROFILES
def test_node_is_lost_only_after_suspicion_timeout(timing: Timing) -> None:
    node, view = node_seen_at(50.0), leader_view(timing)
    assert condition_at(node, 50.0 + timing.suspicion_timeout * 0.99, view).is_ready
    assert condition_at(node, 50.0 + timing.suspicion_timeout, view).is_lost


@ALL_PROFILES
def test_node_is_declared_lost_before_its_grant_expires(timing: Timing) -> None:
    """The new assignment must be committed when the grant expires, so that one datagram completes the failover."""
    assert timing.suspicion_timeout + timing.rtt + timing.fsync < timing.grant_expiry


@ALL_PROFILES
def test_node_that_receives_nothing_is_timed_from_last_confirmation(timing: Timing) -> None:
    node = node_seen_at(60.0, confirmed=60.0 - timing.leader_fallback - 0.01)
    assert node_loss_deadline(node, leader_view(timing)) == pytest.approx(
        60.0 - timing.leader_fallback - 0.01 + timing.suspicion_timeout
    )


@ALL_PROFILES
def test_node_that_confirms_is_timed_from_last_keepalive(timing: Timing) -> None:
    assert (
        node_loss_deadline(node_seen_at(60.0, confirmed=60.0 - timing.keepalive), leader_view(timing))
        == 60.0 + timing.suspicion_timeout
    )


SLOWER_PROFILES = pytest.mark.parametrize("profile", ["default", "wan"])
"""Profiles to change to ``fast``, whose leader fallback and suspicion timeout are shorter than two of their periods."""


@SLOWER_PROFILES
def test_node_on_old_longer_periods_is_not_lost_under_new_timeouts(profile: str) -> None:
    old, new = PROFILES[profile], PROFILES["fast"]
    view = leader_view(new.relaxed_for_max_ttl(old.ttl))
    node = node_seen_at(60.0, confirmed=60.0 - old.keepalive)  # confirms the previous keep-alive's grant
    assert condition_at(node, 60.0 + old.keepalive + old.retry, view).is_ready
    elected = leader_view(new.relaxed_for_max_ttl(old.ttl), since=90.0, silent_since=10.0)
    assert condition_at(node_seen_at(9.0), 90.0 + old.keepalive + 3 * old.retry, elected).is_ready
    assert new.relaxed_for_max_ttl(new.ttl) == new


@ALL_PROFILES
def test_new_leader_waits_for_discovery_timeout_before_declaring_node_lost(timing: Timing) -> None:
    """The wait does not depend on how long the election took."""
    view = leader_view(timing, since=90.0, silent_since=10.0)
    assert node_loss_deadline(Node("n1"), view) == pytest.approx(90.0 + discovery_timeout(view))
    assert condition_at(Node("n1"), 90.0, view).state is NodeState.NOT_READY


@ALL_PROFILES
def test_losing_leader_and_active_together_needs_one_suspicion_timeout(timing: Timing) -> None:
    """The time without contact counts from the old leader's last heartbeat round, not from the election."""
    election = timing.election_max + 2 * timing.rtt
    view = leader_view(timing, since=election, silent_since=0.0)
    assert node_loss_deadline(Node("n1"), view) <= max(timing.suspicion_timeout, election + discovery_timeout(view))
    assert node_loss_deadline(Node("n1"), view) < timing.grant_expiry + timing.keepalive + 2 * timing.rtt


@ALL_PROFILES
def test_absent_node_gets_boot_grace_after_cold_start(timing: Timing) -> None:
    view = leader_view(timing, cold=True)
    assert node_loss_deadline(Node("n1"), view) == pytest.approx(cold_start_grace_seconds(view))


@pytest.mark.parametrize(
    ("outage", "has_directories", "grace"), [(1.5, True, 0), (8, True, 2), (60, True, 10), (60, False, 0)]
)
def test_node_with_replicated_data_gets_time_to_return_after_a_long_outage(outage, has_directories, grace) -> None:
    group = Group("db", has_directories=has_directories, record=GroupRecord(assignment=Assignment(node="n1", epoch=1)))
    view = replace(leader_view(PROFILES["default"], since=outage), groups={"db": group})
    usual = outage + discovery_timeout(view)
    assert node_loss_deadline(Node("n1"), view) == pytest.approx(usual + grace)
    assert node_loss_deadline(Node("n2"), view) == pytest.approx(usual)
    assert condition_at(node_seen_at(outage + 0.1), outage + 1.1, view).is_lost, "it returned, and then failed"


def test_not_ready_condition_has_reason() -> None:
    view = leader_view(PROFILES["default"])
    unarmed = make_node("n1", 9.0, message="no gate", armed=False)
    no_agent = make_node("n1", 9.0, agent_alive=False)
    assert condition_at(unarmed, 9.0, view).reason == "no gate"
    assert condition_at(no_agent, 9.0, view).reason == english("node_condition.no_agent")


def test_witness_condition_follows_its_store_connection() -> None:
    view = leader_view(PROFILES["default"])
    assert condition_at(Node("w", Role.WITNESS), 999.0, view).is_ready
    assert condition_at(with_changes(Node("w", Role.WITNESS), connected=False), 999.0, view).is_lost


@pytest.mark.parametrize(
    ("has_guard", "reason", "wait"), [(False, "NodeLost", BOOT_SECONDS), (True, "NodeNotReady", 4 * BOOT_SECONDS)]
)
def test_node_of_a_pair_is_not_reported_while_it_boots(has_guard: bool, reason: str, wait: float) -> None:
    """Its store has made the election possible, and the record is from before its absence."""
    timing = PROFILES["default"]

    def reasons_at(now: float, *, connected: bool = True, uses_tokens: bool = True) -> list[str]:
        node = make_node("n1", now, agent_alive=False) if has_guard else Node("n1")
        node = with_changes(node, state=NodeState.READY, connected=connected)
        view = replace(leader_view(timing, since=90.0), nodes={"n1": node}, uses_tokens=uses_tokens)
        return [event.reason for event in decide(view, now).events]

    soon = 90.1 + discovery_timeout(leader_view(timing))
    assert reasons_at(soon) == reasons_at(89.9 + wait) == []
    assert reasons_at(90.0 + wait) == [reason]
    assert reasons_at(soon, connected=False) == reasons_at(soon, uses_tokens=False) == [reason]


def test_shutdown_of_a_pairs_node_is_not_reported_again_while_it_boots() -> None:
    timing = PROFILES["default"]
    node = with_changes(Node("n1"), state=NodeState.DRAINED, shutdown_boot_id="old", connected=True)
    view = replace(leader_view(timing, since=90.0), nodes={"n1": node}, uses_tokens=True)
    assert not decide(view, 90.1 + discovery_timeout(view)).events
    assert [event.reason for event in decide(view, 90.0 + BOOT_SECONDS).events] == ["NodeStopped"]


def list_node_events(node: Node, now: float, *groups: Group) -> list[str]:
    """Return the events about n1 under a leader that the return of a pair's node has made possible at 90 s."""
    nodes = {"n1": with_changes(node, state=NodeState.READY), "n2": make_node("n2", now, state=NodeState.READY)}
    view = leader_view(PROFILES["default"], since=90.0)
    view = replace(view, nodes=nodes, groups={group.name: group for group in groups}, uses_tokens=True)
    return [event.reason for event in decide(view, now).events if not event.group]


def test_missing_agent_of_an_active_is_recorded_early_because_its_grace_period_begins_then() -> None:
    web, now = Group("web", (Candidate("n1", 100),), record=GroupRecord(Assignment("n1", 1))), 90.0 + BOOT_SECONDS
    assert list_node_events(make_node("n1", now, agent_alive=False), now, web) == ["NodeNotReady"]


@pytest.mark.parametrize("message", ["", "another machine has the address"], ids=["no report yet", "an old report"])
def test_unarmed_guard_is_recorded_only_if_that_outlasts_the_return(message: str) -> None:
    for now, reasons in ((90.1, []), (90.0 + BOOT_SECONDS, ["NodeNotReady"])):
        assert list_node_events(make_node("n1", now, armed=False, message=message), now) == reasons


@pytest.mark.parametrize(
    ("level", "now", "is_recorded"),
    [(FaultLevel.SILENT, 91.0, False), (FaultLevel.SILENT, 90.0 + BOOT_SECONDS, True), (FaultLevel.LINK, 91.0, True)],
)
def test_silence_of_an_absent_peer_is_no_fault_at_its_return(level: FaultLevel, now: float, is_recorded: bool) -> None:
    node = make_node("n1", now, networks=(InterfaceFault("eth0", level, "no response", ("n2",)),))
    assert list_node_events(node, now) == ["InterfaceLost"] * is_recorded
