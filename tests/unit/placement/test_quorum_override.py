"""Test how placement handles a group that a node holds by a quorum override once the quorum is restored."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, GroupObservation, Operation, OperationType, Resource
from hasys.model.message_codes import ReasonKind
from hasys.model.placement_records import Assignment, GroupRecord, OperationRecord, OperationState, Phase
from hasys.model.timing import PROFILES
from hasys.placement.group_redundancy_check import explain_not_redundant
from hasys.placement.node_conditions import discovery_deadline
from tests.proofs import proves
from tests.support.messages import has_message
from tests.support.placement.builders import make_node, with_changes
from tests.support.placement.decisions import decide, has_reason

TIMING = PROFILES["default"]
NOW = 100.0
IP = Resource("VirtualIP", "ip")
RUNNING = OperationRecord(OperationState.RUNNING)


def make_view(
    claims: Mapping[str, int], assignment: Assignment, since: float = 0.0, deleting: bool = False
) -> ClusterView:
    nodes = {name: make_node(name, NOW) for name in ("n1", "n2")}
    web = Group(
        "web", (Candidate("n1", 100), Candidate("n2", 50)), deleting=deleting,
        record=GroupRecord(assignment, Phase.RUNNING),
        seen=GroupObservation(may_hold=frozenset(claims), override_epochs=claims),
    )  # fmt: skip
    return ClusterView(TIMING, leader_since=since, silent_since=since, now=NOW, nodes=nodes, groups={"web": web})


def new_assignments(view: ClusterView, now: float = NOW) -> list[Assignment]:
    """Return a list with the group's new assignment, or an empty list if it keeps its assignment."""
    before = view.groups["web"].assignment
    return [r.assignment for r in decide(view, now).groups.values() if r.assignment != before]


def test_node_with_override_keeps_group_at_next_epoch() -> None:
    view = make_view({"n2": 7}, Assignment("n1", 3))
    (assignment,) = new_assignments(view)
    assert (assignment.node, assignment.epoch) == ("n2", 8)
    assert (assignment.previous_node, assignment.previous_epoch, assignment.revoked) == ("n1", 3, True)
    assert "OathAdopted" in [event.reason for event in decide(view, NOW).events]


def test_assigned_node_with_override_also_gets_new_epoch() -> None:
    (assignment,) = new_assignments(make_view({"n1": 4}, Assignment("n1", 3)))
    assert (assignment.node, assignment.epoch) == ("n1", 5)


def test_already_adopted_override_changes_nothing() -> None:
    assert new_assignments(make_view({"n2": 7}, Assignment("n2", 8))) == []


def test_override_of_assigned_node_wins_over_another_override() -> None:
    (assignment,) = new_assignments(make_view({"n1": 4, "n2": 4}, Assignment("n2", 3)))
    assert assignment.node == "n2"


def shutting_down(view: ClusterView, node: str) -> ClusterView:
    """Return the view with ``node`` shutting down and its drain already running."""
    drain = Operation("drain-1", OperationType.DRAIN, node=node, reason="shutdown", record=RUNNING)
    nodes = {**view.nodes, node: with_changes(view.nodes[node], shutdown_boot_id="b")}
    return replace(view, nodes=nodes, operations=(drain,))


def drain_results(view: ClusterView, now: float = NOW) -> list[bool]:
    """Return, for each operation that the decision ends, whether it succeeded."""
    return [r.state is OperationState.SUCCEEDED for r in decide(view, now).operations.values() if r != RUNNING]


@proves("S5")
@pytest.mark.parametrize("node", ["n1", "n2"])
def test_shutting_down_node_waits_for_adoption_and_then_hands_group_over(
    node: str,
) -> None:
    before = shutting_down(make_view({"n2": 4}, Assignment("n1", 3), since=NOW), node)
    assert (new_assignments(before), drain_results(before)) == ([], [])
    discovered = shutting_down(make_view({"n2": 4}, Assignment("n1", 3)), node)
    (adopted,) = new_assignments(discovered)
    assert (adopted.node, drain_results(discovered)) == ("n2", [])
    adopting = shutting_down(make_view({"n2": 4}, adopted), node)
    assert all(a.node == "n2" for a in new_assignments(adopting))
    assert drain_results(adopting) == ([True] if node == "n1" else [])
    web = with_changes(adopting.groups["web"], assignment=adopted, override_epochs={})
    assert ("n1" in [a.node for a in new_assignments(replace(adopting, groups={"web": web}))]) is (node == "n2")


@proves("S5")
def test_group_is_not_redundant_until_override_is_adopted() -> None:
    view = make_view({"n2": 4}, Assignment("n1", 3), since=NOW)
    assert explain_not_redundant(view.groups["web"], view)
    view = make_view({"n2": 4}, Assignment("n2", 5))
    assert not explain_not_redundant(view.groups["web"], view)


def test_override_is_not_adopted_before_discovery_deadline() -> None:
    view = make_view({"n2": 7}, Assignment("n1", 3), since=NOW)
    assert new_assignments(view) == []
    assert decide(view, NOW).next_check == pytest.approx(discovery_deadline(view))


@pytest.mark.parametrize("node", ["n3", "n1"])
def test_override_of_non_candidate_or_for_deleted_group_is_not_adopted(node: str) -> None:
    view = make_view({node: 7}, Assignment("n1", 3), deleting=node == "n1")
    assert all(assignment.epoch != 8 for assignment in new_assignments(view))


def test_unreachable_node_with_possible_override_is_named_as_blocker() -> None:
    view = make_view({}, Assignment("n1", 3))
    unreachable = with_changes(view.nodes["n2"], last_heard=NOW - 50, confirmed=NOW - 50)
    web = with_changes(view.groups["web"], phase=Phase.STARTING, unbounded_overrides=frozenset({"n2"}), resources=(IP,))
    view = replace(view, nodes={**view.nodes, "n2": unreachable}, groups={"web": web})
    record = decide(view, NOW).groups["web"]
    assert record.phase is Phase.BLOCKED
    assert has_message(record.reason, "placement.lost_override_holder", node="n2")
    assert has_reason(record, ReasonKind.LOST_NODE_UNCONFIRMED, "n2")
    confirmed = replace(view, nodes={**view.nodes, "n2": with_changes(unreachable, fence_confirmed=True)})
    assert all(record.phase is not Phase.BLOCKED for record in decide(confirmed, NOW).groups.values())


@pytest.mark.parametrize(("leader_age", "is_blocked"), [(3.0, False), (30.0, True)])
def test_takeover_is_not_reported_as_blocked_while_the_former_active_boots(leader_age: float, is_blocked: bool) -> None:
    """A booting node's store can restore the quorum before its guard has started."""
    view = make_view({}, Assignment("n1", 3).adopt_override("n2", 7, "takeover"), since=NOW - leader_age)
    web = view.groups["web"]
    web = replace(web, resources=(IP,), seen=replace(web.seen, may_hold=frozenset({"n1", "n2"})))
    nodes = {**view.nodes, "n1": make_node("n1", NOW - 60.0)}
    view = replace(view, nodes=nodes, groups={"web": web}, uses_tokens=True, two_node_takeover=True)
    assert ("GroupBlocked" in [event.reason for event in decide(view, NOW).events]) is is_blocked


NEVER_HEARD = {"last_heard": None, "confirmed": None, "boot_id": ""}
HEARD_IN_AN_EARLIER_TERM = {"last_heard": NOW - 100, "confirmed": NOW - 100, "armed": False}


@pytest.mark.parametrize(("uses_tokens", "elapsed", "epochs"), [(True, 0.0, []), (True, 5.0, [4]), (False, 0.0, [4])])
@pytest.mark.parametrize("peer", [NEVER_HEARD, HEARD_IN_AN_EARLIER_TERM])
def test_fenced_group_of_a_pair_is_not_restarted_before_the_peer_is_heard(uses_tokens, elapsed, epochs, peer) -> None:
    """The new leader of a pair may hear the guard of the returning node before the one that took over."""
    view = make_view({}, Assignment("n1", 3), since=NOW)
    nodes = {
        "n1": make_node("n1", NOW + elapsed, released={"web": 3}),
        "n2": make_node("n2", NOW, **peer),
    }
    view = replace(view, nodes=nodes, uses_tokens=uses_tokens)
    assert [assignment.epoch for assignment in new_assignments(view, NOW + elapsed)] == epochs
    assert epochs or not decide(view, NOW).groups
