"""A planned move checks its destination before it stops anything, and a forced one does not count on a last batch."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hasys.model.records import OperationState, Phase
from hasys.model.view import Operation, OperationType
from hasys.placement import whatif
from hasys.placement.destinations import LIFETIME, SYNC_TIMEOUT
from hasys.placement.redundancy import why_alone
from tests.proofs import proves
from tests.unit.placement.decided import Decided, decide
from tests.unit.store.two_sites import NOW, TwoSites

pytestmark = proves("A25")
TO_DR1 = Operation("op", OperationType.SWITCHOVER, group="db", node="dr1", since=NOW)


def step(sites: TwoSites, *operations: Operation, at: float = NOW) -> Decided:
    """Decide once, and store the group's new record."""
    decided = decide(sites.view(*operations, at=at), at)
    sites.write(decided.groups.get("db", sites.record))
    return decided


@pytest.fixture
def database() -> TwoSites:
    sites = TwoSites("n1", "n2", "dr1")
    sites.postgresql("n2", n2="InStep", dr1="Following")
    return sites


@pytest.fixture
def files_at_dr1() -> TwoSites:
    """The group was moved to dr1 by itself, so the nodes that take over automatically have asynchronous replicas."""
    sites = TwoSites("n1", "dr1", active="dr1")
    sites.directory("dr1", n1=20)
    return sites


def test_switchover_keeps_the_database_running_until_the_destination_is_its_synchronous_standby(
    database: TwoSites,
) -> None:
    assert step(database, TO_DR1).operations == {}
    assert (database.record.assignment.node, database.record.destination) == ("n1", "dr1")
    database.change(copies={"pg": replace(database.record.copies["pg"], partner="dr1")})
    assert step(database, TO_DR1, at=NOW + 1).operations["op"].running
    assert (database.record.assignment.node, database.record.assignment.revoked) == ("dr1", False)


def test_switchover_is_refused_if_the_destination_does_not_get_in_sync(database: TwoSites) -> None:
    step(database, TO_DR1)
    ended = step(database, TO_DR1, at=NOW + SYNC_TIMEOUT).operations["op"]
    assert (ended.state, "db was not stopped" in ended.message) == (OperationState.FAILED, True)
    assert (database.record.assignment.epoch, database.record.destination) == (3, "")


def test_a_destination_that_is_not_renewed_expires(database: TwoSites) -> None:
    step(database, TO_DR1)
    step(database, at=NOW + LIFETIME - 1)
    assert database.record.destination == "dr1"
    step(database, at=NOW + LIFETIME)
    assert database.record.destination == ""


def test_a_second_switchover_does_not_take_the_destination_from_the_first() -> None:
    sites = TwoSites("n1", "n2", "dr1", "dr2")
    sites.postgresql("n2", dr1="Following", dr2="Following")
    decided = step(sites, TO_DR1, replace(TO_DR1, name="second", node="dr2"))
    assert decided.operations["second"].message == "op is already preparing a move of db"
    assert sites.record.destination == "dr1"


def test_switchover_is_refused_at_once_during_a_rolling_upgrade(database: TwoSites) -> None:
    decided = decide(replace(database.view(TO_DR1), prepares_moves=False), NOW)
    assert decided.operations["op"].state is OperationState.FAILED


def test_a_dry_run_predicts_the_move(database: TwoSites) -> None:
    _, fates = whatif.asked(TO_DR1, database.view())
    assert fates["db"].node == "dr1"


def test_start_on_an_incomplete_replica_is_refused(database: TwoSites) -> None:
    database.stop(for_the_move=False)
    assert step(database, replace(TO_DR1, type=OperationType.START)).operations["op"].state is OperationState.FAILED


@pytest.mark.parametrize(
    "operation",
    [replace(TO_DR1, node="n2"), Operation("op", OperationType.DRAIN, node="n1", since=NOW)],
    ids=["switchover", "drain"],
)
def test_a_planned_move_does_not_go_to_a_synchronous_standby_that_is_broken(operation: Operation) -> None:
    sites = TwoSites("n1", "n2")
    sites.postgresql("n2", n2="Broken")
    step(sites, operation)
    assert sites.record.assignment.node == "n1"


def test_an_orderly_move_may_go_to_an_asynchronous_directory_replica(files_at_dr1: TwoSites) -> None:
    step(files_at_dr1, Operation("op", OperationType.DRAIN, node="dr1", since=NOW))
    assert (files_at_dr1.record.assignment.node, files_at_dr1.record.assignment.revoked) == ("n1", False)


def test_an_asynchronous_directory_replica_is_no_failover_target(files_at_dr1: TwoSites) -> None:
    view = files_at_dr1.view()
    assert why_alone(view.groups["db"], view) == "n1: only the copy of its directories on dr1 has everything"
    files_at_dr1.lost.add("dr1")
    step(files_at_dr1)
    assert (files_at_dr1.record.assignment.node, files_at_dr1.record.phase) == ("dr1", Phase.BLOCKED)


def test_a_forced_move_to_an_asynchronous_directory_replica_needs_accept_loss(files_at_dr1: TwoSites) -> None:
    force = Operation("op", OperationType.FAILOVER, group="db", node="n1", since=NOW)
    standby = Operation("op", OperationType.RESOLVE, group="db", node="dr1", role="standby", since=NOW)
    assert "--accept-loss" in step(files_at_dr1, force).operations["op"].message
    assert step(files_at_dr1, standby).operations["op"].state is OperationState.FAILED
    assert files_at_dr1.record.assignment.node == "dr1"
    step(files_at_dr1, replace(force, accept_loss=True))
    assert (files_at_dr1.record.assignment.node, files_at_dr1.record.directories.permitted) == ("n1", "n1")
