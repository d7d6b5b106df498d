"""An Active that hears nobody gives its group only to a node that is known to be there."""

from __future__ import annotations

import pytest

from hasys.model.networks import Fault, Trouble
from hasys.model.records import Assignment, GroupRecord, NodeRecord
from hasys.model.timing import PROFILES
from hasys.model.view import Candidate, Group, Node, NodeSeen, Role, View
from hasys.placement.networks import better

TOLD = 100.0


@pytest.mark.parametrize(
    ("fault", "heard", "found"),
    [(Fault.SILENT, TOLD + 0.5, ["n2"]), (Fault.SILENT, TOLD - 2, []), (Fault.LINK, TOLD - 0.1, ["n2"])],
)
def test_silence_moves_a_group_only_to_a_node_that_was_heard_after_it(fault, heard, found):
    trouble = Trouble("eth0", fault, "lost", ("n2",))
    seen = {
        "n1": NodeSeen(heard=TOLD + 1, confirmed=TOLD + 1, networks=(trouble,), networks_since=TOLD),
        "n2": NodeSeen(heard=heard, confirmed=heard),
    }
    nodes = {name: Node(name, Role.VOTER, NodeRecord(), seen=one) for name, one in seen.items()}
    group = Group(
        "web", (Candidate("n1", 100), Candidate("n2", 50)), record=GroupRecord(assignment=Assignment("n1", 1)),
        interfaces=dict.fromkeys(nodes, frozenset({"eth0"})),
    )  # fmt: skip
    view = View(PROFILES["wan"], leader_since=0.0, silent_since=0.0, now=TOLD + 1, nodes=nodes, groups={"web": group})
    assert better(group, trouble, ["n2"], view) == found
