"""Test placement in the last-node mode, in which a lost node may still be serving."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import ClusterView, Fencing, Group, Operation, OperationType
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.in_sync_set import SITE_GENERATION_STEP, SURVIVOR_GENERATION_STEP, CopySet
from hasys.model.message_codes import ReasonKind
from hasys.model.placement_records import Phase
from hasys.model.two_node_replica_record import OVERRIDE_TIMELINE_JUMP
from hasys.placement.decision import FenceRequest
from hasys.placement.group_redundancy_check import explain_not_redundant
from tests.support.messages import has_message
from tests.support.placement.builders import with_changes
from tests.support.placement.decisions import decide, has_reason
from tests.support.placement.directories import IN_SYNC_SET, NOW, make_group, make_view

RECORD = ReplicaRecord("system", "n1", 1, "n2", line=3, number=3)
PLAIN = make_group(CopySet(), {}, has_directories=False)
DIRECTORY = make_group(replace(IN_SYNC_SET, kept=True))
DATABASE = with_changes(PLAIN, copies={"pg": replace(RECORD, owner="n1")})
VOLUME = with_changes(PLAIN, copies={"disk": RECORD}, volumes=frozenset({"disk"}))
FORCE = Operation("op", OperationType.FAILOVER, group="shop", node="n2", since=NOW)


def view_of(group: Group, *operations: Operation, absent: str = "w", lost: str = "n1", **n1: object) -> ClusterView:
    view = make_view(group, *operations, unreachable=lost)
    nodes = {**view.nodes, "n1": with_changes(view.nodes["n1"], **n1)}
    return replace(view, nodes=nodes, uses_tokens=True, absent_voter=absent, token_nodes=frozenset(nodes) - {absent})


def test_group_of_a_lost_node_moves_only_if_that_is_confirmed_off_or_has_no_token() -> None:
    assert has_message(decide(view_of(PLAIN), NOW).groups["shop"].reason, "placement.last_node_needs_fence_confirm")
    assert has_reason(decide(view_of(PLAIN), NOW).groups["shop"], ReasonKind.LOST_NODE_UNCONFIRMED, "n1")
    for view in (view_of(PLAIN, fence_confirmed=True), view_of(PLAIN, absent="n1")):
        assert decide(view, NOW).groups["shop"].assignment.node == "n2"


@pytest.mark.parametrize("group", [DIRECTORY, DATABASE, VOLUME], ids=["directory", "database", "volume"])
def test_replica_that_the_store_lists_as_in_sync_needs_accepted_loss(group: Group) -> None:
    refused = decide(view_of(group, FORCE, fence_confirmed=True), NOW)
    assert refused.groups["shop"].assignment.node != "n2"
    assert has_message(refused.operations["op"].message, "placement.may_have_written_alone", node="n1")
    forced = decide(view_of(group, replace(FORCE, accept_loss=True), fence_confirmed=True), NOW)
    assert forced.groups["shop"].assignment.node == "n2"
    assert not any(record.can_serve("n1") for record in forced.groups["shop"].copies.values())
    assert "CommitsGivenUp" in [event.reason for event in forced.events]


@pytest.mark.parametrize(("released", "phase"), [({}, Phase.DEGRADED), ({"shop": 99}, Phase.BLOCKED)])
def test_group_stays_on_a_node_whose_disk_cannot_delete_the_token(released: dict[str, int], phase: Phase) -> None:
    group = decide(view_of(PLAIN, lost="", disk_failed=True, released=released), NOW).groups["shop"]
    assert (group.assignment, group.phase) == (PLAIN.assignment, phase)
    assert has_message(group.reason, "placement.token_on_failed_disk", node="n1")
    assert has_reason(group, ReasonKind.HOLDER_DISK_FAILED, "n1")


def test_forced_records_outrun_what_the_lost_node_did_alone() -> None:
    force = replace(FORCE, accept_loss=True)
    generation = decide(view_of(DIRECTORY, force), NOW).groups["shop"].directories.generation
    assert SURVIVOR_GENERATION_STEP < generation < SITE_GENERATION_STEP // 4, "it must not pass for a site takeover"
    record = decide(view_of(DATABASE, force), NOW).groups["shop"].copies["pg"]
    assert (record.owner, record.given_up, record.number) == ("", 3, 3 + OVERRIDE_TIMELINE_JUMP)


@pytest.mark.parametrize("kind", [OperationType.SWITCHOVER, OperationType.FAILOVER])
def test_returned_node_is_refused_until_the_mode_has_ended(kind: OperationType) -> None:
    decision = decide(view_of(PLAIN, replace(FORCE, type=kind), absent="n2", lost=""), NOW)
    assert has_message(decision.operations["op"].message, "placement.awaits_majority")


@pytest.mark.parametrize("is_confirmed", [False, True])
def test_returned_node_waits_for_the_lost_one_and_then_for_the_end_of_the_mode(is_confirmed: bool) -> None:
    unassigned = with_changes(PLAIN, assignment=replace(PLAIN.assignment, node=""))
    group = decide(view_of(unassigned, absent="n2", fence_confirmed=is_confirmed), NOW).groups["shop"]
    assert has_reason(group, ReasonKind.LAST_NODE_MODE_ENDING) == is_confirmed
    assert has_reason(group, ReasonKind.LOST_NODE_UNCONFIRMED, "n1") != is_confirmed


def test_group_waits_for_members_that_may_have_taken_over() -> None:
    group = decide(replace(make_view(PLAIN), awaited_survivor="n2"), NOW).groups["shop"]
    assert has_reason(group, ReasonKind.TAKEOVER_POSSIBLE, "n2")


@pytest.mark.parametrize("absent", ["w", "n1"])
def test_fence_agent_runs_only_for_a_node_without_tokens(absent: str) -> None:
    decision = decide(view_of(PLAIN, absent=absent, fencing=Fencing("fence_dummy")), NOW)
    assert any(isinstance(step, FenceRequest) for step in decision.steps) == (absent == "n1")


def test_group_is_not_redundant_although_every_member_is_back() -> None:
    assert has_message(explain_not_redundant(PLAIN, view_of(PLAIN, lost="")), "placement.last_node_mode")
