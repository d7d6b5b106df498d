"""Test where a database moves in quorum mode and in asynchronous mode."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import Operation, OperationType
from hasys.model.database_replica_record import Begin, Claim, Seal, apply_change
from hasys.model.errors import Refused
from hasys.model.placement_records import OperationState, Phase
from hasys.placement import what_if
from hasys.placement.group_redundancy_check import explain_not_redundant
from tests.support.messages import has_message
from tests.support.placement.decisions import DecisionSummary, decide
from tests.support.store.two_sites import NOW, TwoSites

SWITCHOVER = Operation("op", OperationType.SWITCHOVER, group="db", since=NOW)
DRAIN = Operation("op", OperationType.DRAIN, node="n1", since=NOW)


class OneSite(TwoSites):
    """A group on n1, n2 and dr1, all at one site, whose commits wait for this many of its two standbys."""

    def __init__(self, acknowledgements: int, **states: str) -> None:
        super().__init__("n1", "n2", "dr1")
        self.add_database("", **{"n2": "Following", "dr1": "Following", **states})
        self.change_database(standbys=("dr1", "n2"), acknowledgements=acknowledgements)

    def change_database(self, **fields) -> None:
        self.change(copies={"pg": replace(self.record.copies["pg"], **fields)})

    def view(self, *operations: Operation, at: float = NOW):
        view = super().view(*operations, at=at)
        return replace(view, nodes={name: replace(node, site="") for name, node in view.nodes.items()})

    def step(self, *operations: Operation) -> DecisionSummary:
        decision = decide(self.view(*operations), NOW)
        self.write(decision.groups.get("db", self.record))
        return decision


@pytest.mark.parametrize("acknowledgements", [0, 1])
def test_failover_goes_to_the_preferred_standby(acknowledgements):
    cluster = OneSite(acknowledgements)
    assert not explain_not_redundant(cluster.view().groups["db"], cluster.view())
    prediction = what_if.predict_node_loss("n1", cluster.view())["db"]
    assert has_message(prediction.reason, "placement.prediction_asynchronous") == (acknowledgements == 0)
    assert bool(prediction.loss) == (acknowledgements == 0)
    cluster.lost = {"n1"}
    cluster.step()
    assert cluster.record.assignment.node == prediction.node == "n2"


def test_quorum_failover_is_blocked_while_a_member_may_have_newer_commits():
    cluster = OneSite(1)
    cluster.lost = {"n1", "dr1"}
    cluster.step()
    assert (cluster.record.assignment.node, cluster.record.phase) == ("n1", Phase.BLOCKED)
    assert has_message(cluster.record.reason, "placement.quorum_replica_unavailable", names="dr1")


def test_quorum_with_a_broken_member_is_not_redundant():
    view = OneSite(1, dr1="Broken").view()
    assert explain_not_redundant(view.groups["db"], view)


def test_failover_is_blocked_beyond_the_maximum_lag():
    cluster = OneSite(0)
    cluster.change_database(standbys=())
    cluster.lost = {"n1"}
    cluster.step()
    assert cluster.record.phase is Phase.BLOCKED


@pytest.mark.parametrize("operation", [SWITCHOVER, replace(SWITCHOVER, node="n2"), DRAIN])
def test_planned_move_waits_until_an_asynchronous_standby_is_synchronous(operation):
    cluster = OneSite(0)
    prediction = what_if.predict_operation(operation, cluster.view())[1]["db"]
    assert (prediction.node, prediction.reason) == ("n2", "")
    cluster.step(operation)
    assert (cluster.record.assignment.node, cluster.record.destination) == ("n1", "n2")
    cluster.change_database(partner="n2", standbys=())
    cluster.step(operation)
    assert (cluster.record.assignment.node, cluster.record.assignment.revoked) == ("n2", False)


def test_switchover_to_an_asynchronous_standby_is_refused_while_the_primary_does_not_serve():
    cluster = OneSite(0)
    cluster.change(phase=Phase.STARTING)
    result = cluster.step(SWITCHOVER).operations["op"]
    assert result.state is OperationState.FAILED
    assert has_message(result.message, "placement.asynchronous_replica", primary="n1")


def test_stopped_asynchronous_database_starts_on_its_primary_unless_that_is_lost():
    cluster = OneSite(0)
    cluster.stop(for_move=False)
    start = replace(SWITCHOVER, type=OperationType.START, node="n2")
    assert cluster.step(start).operations["op"].state is OperationState.FAILED
    cluster.lost = {"n1"}
    assert cluster.step(start).operations["op"].is_running


@pytest.mark.parametrize(("acknowledgements", "is_refused"), [(0, True), (1, False)])
def test_forced_failover_needs_accept_loss_only_if_it_can_lose_commits(acknowledgements, is_refused):
    result = OneSite(acknowledgements).step(replace(SWITCHOVER, type=OperationType.FAILOVER, node="n2"))
    assert (result.operations["op"].state is OperationState.FAILED) == is_refused


@pytest.mark.parametrize(("acknowledgements", "given_up"), [(0, 5), (1, 0)])
def test_standby_is_promoted_only_after_it_has_sealed_and_claimed_the_record(acknowledgements, given_up):
    record = OneSite(acknowledgements).record.copies["pg"]
    for early in (Begin(5), Claim()):
        with pytest.raises(Refused):
            apply_change(record, early, "n2", 4, record.generation)
    for change in (Seal(), Seal(), Claim(), Claim(), Begin(5)):
        record = apply_change(record, change, "n2", 4, record.generation)
    assert (record.partner, record.standbys, record.sealed, record.given_up) == ("n2", (), True, given_up)
    with pytest.raises(Refused):
        apply_change(record, Seal(), "dr1", 5, record.generation)
    assert not record.force_primary("dr1").sealed
