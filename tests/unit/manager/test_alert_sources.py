"""Tests for the parts of the live state that the page's alerts depend on: failovers and simultaneous Actives."""

import pytest

from hasys.manager.cluster_state import ClusterState
from hasys.manager.outages.no_quorum_polling import merge_responses
from hasys.manager.v1 import manager_pb2 as pb
from hasys.v1 import objects_pb2 as objects
from tests.support.manager.cluster_objects import apply_objects
from tests.support.manager.event_builders import T0, event
from tests.support.manager.statuses import with_majority, without_majority

FIRST_START = (event(1, "GroupAssigned", group="web", epoch=1), event(2, "GroupRunning", 1, group="web", epoch=1))
RESOURCE_FAILED = event(3, "ResourceFailed", 99, about=objects.Key(kind="Application", group="web", name="a"), epoch=1)
RUNNING = event(5, "GroupRunning", 101, group="web", node="n2", epoch=2)


def _leave(reason: str) -> objects.Event:
    return event(4, reason, 100, group="web", node="n2", epoch=2, cause="the cause")


def _group_after(*events: objects.Event) -> pb.GroupNews:
    state = ClusterState()
    apply_objects(state, *FIRST_START, *events)
    state.apply_status(with_majority())
    return state.groups()[0]


@pytest.mark.parametrize("events", [[_leave("FailoverStarted")], [RESOURCE_FAILED, _leave("MoveStarted")]])
def test_move_after_a_failure_is_the_last_failover(events: list[objects.Event]) -> None:
    failover = _group_after(*events, RUNNING).last_failover
    assert (failover.time.ToSeconds(), failover.node, failover.cause) == (T0 + 100, "n2", "the cause")


@pytest.mark.parametrize(
    "events",
    [
        pytest.param([_leave("MoveStarted"), RUNNING], id="switchover"),
        pytest.param([_leave("FailoverStarted")], id="in-progress"),
        pytest.param([_leave("FailoverStarted"), RUNNING, event(6, "GroupDeleted", 200, group="web")], id="recreated"),
    ],
)
def test_other_moves_are_not_failovers(events: list[objects.Event]) -> None:
    assert not _group_after(*events).HasField("last_failover")


@pytest.mark.parametrize(("held_for", "active"), [(10.0, ["n1", "n2"]), (1.0, []), (None, [])])
def test_two_actives_are_reported_only_if_their_claims_overlap(held_for: float | None, active: list[str]) -> None:
    merged = merge_responses(
        {
            "n1": without_majority("n1", held=True, held_for=600),
            "n2": without_majority("n2", held=True, held_for=held_for),
        }
    )
    assert sorted(node for node, role in merged.groups[0].nodes.items() if role == "Active") == active
