"""Test that a node's watchdog is recorded while the node is reachable, because a later leader may never reach it."""

from hasys.model.cluster_view import ClusterView, Node, NodeObservation
from hasys.model.placement_records import NodeRecord
from hasys.model.timing import PROFILES
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.node_decisions import reconcile
from tests.proofs import proves
from tests.support.placement.builders import make_node, with_changes

SEEN_NODE = make_node("n1", 50.0, watchdog=10.0)
ARMED = NodeRecord(watchdog=10.0)


def recorded_timeout(node: Node, now: float) -> float:
    """Return the watchdog timeout, in seconds, that is recorded for the node after a reconcile pass."""
    builder = DecisionBuilder(
        ClusterView(PROFILES["default"], leader_since=0.0, silent_since=0.0, now=now, nodes={"n1": node})
    )
    reconcile(builder, "n1")
    return builder.nodes["n1"].record.watchdog


def test_watchdog_is_recorded_when_armed_and_cleared_when_disarmed() -> None:
    assert recorded_timeout(SEEN_NODE, 50.0) == 10.0
    assert recorded_timeout(with_changes(SEEN_NODE, record=ARMED), 50.0) == 10.0
    assert recorded_timeout(with_changes(SEEN_NODE, watchdog=0.0, record=ARMED), 50.0) == 0.0


def test_watchdog_record_is_kept_while_node_is_unreachable() -> None:
    assert recorded_timeout(with_changes(SEEN_NODE, watchdog=0.0, record=ARMED), 90.0) == 10.0


@proves("S1b")
def test_reelected_leader_keeps_watchdog_record_until_guard_reports_again() -> None:
    """The store has forgotten the guard's reports from its earlier term, except for their time."""
    unknown = Node("n1", record=ARMED, seen=NodeObservation(last_heard=50.0, confirmed=50.0))
    assert recorded_timeout(unknown, 50.1) == 10.0
