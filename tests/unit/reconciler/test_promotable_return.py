"""Test when the last primary of a promotable resource can expect the group to return to it."""

import pytest
from google.protobuf import text_format

from hasys.reconciler.replicas.ocf_promotable import find_unready_nodes, may_move_to
from hasys.v1 import objects_pb2 as pb


@pytest.mark.parametrize(
    ("group_text", "node_text", "expected"),
    [
        ("", "", True),
        ("spec {failover {limit {}}} status {failovers: [2, 3]}", "", True),
        ("spec {failover {limit {}}} status {failovers: [2, 3, 4]}", "", False),
        ("spec {failover {mode: Manual}}", "", False),
        ("spec {failover {gates: 'replicating'}}", "", False),
        ("status {paused: true}", "", False),
        ("", "status {state: 'Drained'}", False),
        ("", "status {networks {key: 'eth0' value: 'no link'}}", False),
        ("", "status {maintenance: 'upgrade'}", False),
        ("", "spec {site: 'remote'}", False),
    ],
)
def test_group_returns_only_if_no_operator_is_needed(group_text: str, node_text: str, expected: bool) -> None:
    group = text_format.Parse("spec {nodes {name: 'n1'}} status {assignment {node: 'n2'}}", pb.Group())
    nodes = {name: pb.Node(status=pb.NodeStatus(state="Ready")) for name in ("n1", "n2")}
    text_format.Merge(group_text, group)
    text_format.Merge(node_text, nodes["n1"])
    assert may_move_to("n1", group, nodes, {}) == expected


@pytest.mark.parametrize(
    ("rule", "other_node", "other_text", "expected"),
    [
        ("with_group: 'web'", "n1", "", True),
        ("with_group: 'web'", "n2", "", False),
        ("apart_from: 'web'", "n1", "", False),
        ("apart_from: 'web'", "n3", "", True),
        ("prefer_apart_from: 'web'", "n1", "status {paused: true}", True),
        ("", "n1", "spec {placement {apart_from: 'db'}}", True),
        ("", "n1", "spec {placement {apart_from: 'db'}} status {paused: true}", False),
        ("", "n3", "spec {placement {apart_from: 'db'}} status {paused: true}", True),
        ("", "n1", "spec {placement {apart_from: 'db'}} status {maintenance: 'upgrade'}", False),
        ("", "n1", "spec {placement {apart_from: 'db'}} status {adoption {phase: 'Pausing'}}", False),
    ],
)
def test_group_returns_only_if_the_rules_allow_it(rule: str, other_node: str, other_text: str, expected: bool) -> None:
    group = text_format.Parse("spec {nodes {name: 'n1'}} status {assignment {node: 'n2'}}", pb.Group())
    other = text_format.Parse(other_text, pb.Group())
    group.metadata.name, other.status.assignment.node = "db", other_node
    text_format.Merge(rule, group.spec.placement)
    nodes = {name: pb.Node(status=pb.NodeStatus(state="Ready")) for name in ("n1", "n2")}
    assert may_move_to("n1", group, nodes, {"db": group, "web": other}) == expected


def test_standby_does_not_rely_on_the_agent_of_a_drained_primary() -> None:
    nodes = {state: pb.Node(status={"state": state}) for state in ("Ready", "NotReady", "Drained", "Lost")}
    assert find_unready_nodes(nodes) == {"NotReady", "Drained"}
