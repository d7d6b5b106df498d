"""Test the status of resources whose node is unreachable, and the advice for network faults."""

import pytest

from hasys.model.placement_records import NodeState
from hasys.placement.node_conditions import NodeCondition
from hasys.store.leader.cluster_status_builder import mark_unknown_if_node_lost, partial_packet_loss_advice
from hasys.v1 import api_pb2 as api
from tests.support.messages import english

LOST = NodeCondition(NodeState.LOST, "no keep-alive")


@pytest.mark.parametrize("node", [LOST, None], ids=["lost", "no leader to ask"])
@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("", english("group_status.last_reported", state="Running")),
        ("x", english("group_status.last_reported", state="Running") + "; x"),
    ],
)
def test_running_resource_on_unreachable_node_is_shown_as_unknown(
    node: NodeCondition | None, message: str, expected: str
) -> None:
    view = api.ResourceView(state="Running", node="n1", message=message)
    mark_unknown_if_node_lost(view, node)
    assert (view.state, view.node, view.message) == ("Unknown", "n1", expected)


@pytest.mark.parametrize("node", [LOST, None], ids=["lost", "no leader to ask"])
def test_stopped_resource_on_unreachable_node_stays_stopped(node: NodeCondition | None) -> None:
    view = api.ResourceView(state="Stopped")
    mark_unknown_if_node_lost(view, node)
    assert view.state == "Stopped"


def test_state_reported_by_reachable_node_is_kept() -> None:
    for state in (NodeState.READY, NodeState.NOT_READY, NodeState.DRAINED):
        view = api.ResourceView(state="Running", node="n1")
        mark_unknown_if_node_lost(view, NodeCondition(state))
        assert view.state == "Running"


@pytest.mark.parametrize(
    ("cut", "advice"),
    [(["10.78.0.2"], ""), (["10.78.0.2 UDP port 7413"], "firewall"), (["10.78.0.2 with large packets"], "MTU")],
)
def test_partial_packet_loss_gets_firewall_or_mtu_advice(cut: list[str], advice: str) -> None:
    assert advice in partial_packet_loss_advice(cut)
