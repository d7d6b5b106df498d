"""Test that a planned move checks its destination before it stops anything.

A forced move must not rely on a final batch from the primary.
"""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Operation, OperationType
from hasys.model.placement_records import OperationState, Phase
from hasys.model.timing import SYNC_TIMEOUT_SECONDS
from hasys.placement import what_if
from hasys.placement.group_redundancy_check import explain_not_redundant
from hasys.placement.pre_switchover_sync import LIFETIME_SECONDS
from tests.proofs import proves
from tests.support.messages import english, has_message
from tests.support.placement.decisions import DecisionSummary, decide
from tests.support.store.two_sites import NOW, TwoSites

pytestmark = proves("A25")
TO_DR1 = Operation("op", OperationType.SWITCHOVER, group="db", node="dr1", since=NOW)


def step(sites: TwoSites, *operations: Operation, at: float = NOW) -> DecisionSummary:
    """Run placement once and store the group's new record."""
    decision = decide(sites.view(*operations, at=at), at)
    sites.write(decision.groups.get("db", sites.record))
    return decision


@pytest.fixture
def database() -> TwoSites:
    sites = TwoSites("n1", "n2", "dr1")
    sites.add_database("n2", n2="InStep", dr1="Following")
    return sites


@pytest.fixture
def files_at_dr1() -> TwoSites:
    """Return a group that was moved to dr1 alone, so its automatic failover targets have asynchronous replicas."""
    sites = TwoSites("n1", "dr1", active="dr1")
    sites.add_directory("dr1", n1=20)
    return sites


def test_switchover_keeps_database_running_until_destination_is_sync_standby(
    database: TwoSites,
) -> None:
    assert step(database, TO_DR1).operations == {}
    assert (database.record.assignment.node, database.record.destination) == ("n1", "dr1")
    database.change(copies={"pg": replace(database.record.copies["pg"], partner="dr1")})
    assert step(database, TO_DR1, at=NOW + 1).operations["op"].is_running
    assert (database.record.assignment.node, database.record.assignment.revoked) == ("dr1", False)


def test_switchover_fails_when_destination_does_not_catch_up(database: TwoSites) -> None:
    step(database, TO_DR1)
    result = step(database, TO_DR1, at=NOW + SYNC_TIMEOUT_SECONDS).operations["op"]
    assert (result.state, has_message(result.message, "placement.presync_timed_out", group="db")) == (
        OperationState.FAILED,
        True,
    )
    assert (database.record.assignment.epoch, database.record.destination) == (3, "")


def test_destination_expires_when_not_renewed(database: TwoSites) -> None:
    step(database, TO_DR1)
    step(database, at=NOW + LIFETIME_SECONDS - 1)
    assert database.record.destination == "dr1"
    step(database, at=NOW + LIFETIME_SECONDS)
    assert database.record.destination == ""


def test_second_switchover_does_not_take_destination_from_first() -> None:
    sites = TwoSites("n1", "n2", "dr1", "dr2")
    sites.add_database("n2", dr1="Following", dr2="Following")
    decision = step(sites, TO_DR1, replace(TO_DR1, name="second", node="dr2"))
    assert decision.operations["second"].message == english(
        "placement.move_already_preparing", operation="op", group="db"
    )
    assert sites.record.destination == "dr1"


def test_dry_run_predicts_move(database: TwoSites) -> None:
    _, predictions = what_if.predict_operation(TO_DR1, database.view())
    assert predictions["db"].node == "dr1"


def test_start_on_incomplete_replica_is_refused(database: TwoSites) -> None:
    database.stop(for_move=False)
    assert step(database, replace(TO_DR1, type=OperationType.START)).operations["op"].state is OperationState.FAILED


@pytest.mark.parametrize(
    "operation",
    [replace(TO_DR1, node="n2"), Operation("op", OperationType.DRAIN, node="n1", since=NOW)],
    ids=["switchover", "drain"],
)
def test_planned_move_avoids_broken_synchronous_standby(operation: Operation) -> None:
    sites = TwoSites("n1", "n2")
    sites.add_database("n2", n2="Broken")
    step(sites, operation)
    assert sites.record.assignment.node == "n1"


def test_graceful_move_may_go_to_asynchronous_directory_replica(files_at_dr1: TwoSites) -> None:
    step(files_at_dr1, Operation("op", OperationType.DRAIN, node="dr1", since=NOW))
    assert (files_at_dr1.record.assignment.node, files_at_dr1.record.assignment.revoked) == ("n1", False)


def test_asynchronous_directory_replica_is_not_a_failover_target(files_at_dr1: TwoSites) -> None:
    view = files_at_dr1.view()
    assert explain_not_redundant(view.groups["db"], view) == "n1: " + english(
        "placement.directories_in_sync_only_on", names="dr1"
    )
    files_at_dr1.lost.add("dr1")
    step(files_at_dr1)
    assert (files_at_dr1.record.assignment.node, files_at_dr1.record.phase) == ("dr1", Phase.BLOCKED)


def test_forced_move_to_asynchronous_directory_replica_needs_accept_loss(files_at_dr1: TwoSites) -> None:
    force = Operation("op", OperationType.FAILOVER, group="db", node="n1", since=NOW)
    standby = Operation("op", OperationType.RESOLVE, group="db", node="dr1", role="standby", since=NOW)
    assert "--accept-loss" in step(files_at_dr1, force).operations["op"].message
    assert step(files_at_dr1, standby).operations["op"].state is OperationState.FAILED
    assert files_at_dr1.record.assignment.node == "dr1"
    step(files_at_dr1, replace(force, accept_loss=True))
    assert (files_at_dr1.record.assignment.node, files_at_dr1.record.directories.permitted) == ("n1", "n1")
