"""Test when and where a network fault on the Active moves its group."""

import pytest

from hasys.model.cluster_view import Candidate, ClusterView, Group, Node, NodeObservation, Role
from hasys.model.network_faults import FaultLevel, InterfaceFault
from hasys.model.placement_records import Assignment, GroupRecord, NodeRecord
from hasys.model.timing import PROFILES
from hasys.placement.network_fault_failover import find_better_nodes, peer_fault_report_deadline

FAULT_AT = 100.0


@pytest.mark.parametrize(
    ("fault_level", "seen_at", "expected"),
    [
        (FaultLevel.SILENT, FAULT_AT + 0.5, ["n2"]),
        (FaultLevel.SILENT, FAULT_AT - 2, []),
        (FaultLevel.LINK, FAULT_AT - 0.1, ["n2"]),
    ],
)
def test_unreachable_peers_fault_moves_group_only_to_node_seen_since(fault_level, seen_at, expected):
    fault = InterfaceFault("eth0", fault_level, "lost", ("n2",))
    observations = {
        "n1": NodeObservation(
            last_heard=FAULT_AT + 1, confirmed=FAULT_AT + 1, networks=(fault,), networks_since=FAULT_AT
        ),
        "n2": NodeObservation(last_heard=seen_at, confirmed=seen_at),
    }
    nodes = {name: Node(name, Role.VOTER, NodeRecord(), seen=observation) for name, observation in observations.items()}
    group = Group(
        "web", (Candidate("n1", 100), Candidate("n2", 50)), record=GroupRecord(assignment=Assignment("n1", 1)),
        interfaces=dict.fromkeys(nodes, frozenset({"eth0"})),
    )  # fmt: skip
    view = ClusterView(
        PROFILES["wan"], leader_since=0.0, silent_since=0.0, now=FAULT_AT + 1, nodes=nodes, groups={"web": group}
    )
    assert find_better_nodes(group, fault, ["n2"], view) == expected


def test_peers_have_time_to_report_a_switch_failure_that_the_active_reported_first():
    """Busy nodes report the same loss of carrier 0.1 s apart. The wait must still be shorter than a lease."""
    fault = InterfaceFault("eth0", FaultLevel.LINK, "no carrier")
    node = Node("n1", Role.VOTER, NodeRecord(), seen=NodeObservation(networks=(fault,), networks_since=FAULT_AT))
    group = Group("web", (Candidate("n1", 100),), record=GroupRecord(assignment=Assignment("n1", 1)))
    timing = PROFILES["fast"]
    view = ClusterView(timing, leader_since=0.0, silent_since=0.0, now=FAULT_AT, nodes={"n1": node}, groups={})
    assert 0.2 < peer_fault_report_deadline(group, fault, view) - FAULT_AT < timing.ttl
