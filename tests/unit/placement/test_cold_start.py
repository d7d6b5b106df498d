"""Test the wait for a group's preferred node after the cluster has started."""

from dataclasses import replace

import pytest

from hasys.model.cluster_view import NodeObservation
from hasys.model.in_sync_set import CopySet
from hasys.model.placement_records import GroupRecord
from tests.support.placement.builders import with_changes
from tests.support.placement.decisions import decide
from tests.support.placement.directories import NOW, make_group, make_view


@pytest.mark.parametrize(("is_confirmed_off", "assigned"), [(False, ""), (True, "n2")])
def test_preferred_node_is_awaited_unless_it_is_confirmed_to_be_off(is_confirmed_off: bool, assigned: str) -> None:
    group = replace(make_group(CopySet(), {}, has_directories=False), record=GroupRecord())
    view = make_view(group, unreachable="n1")
    nodes = {
        **view.nodes,
        "n1": with_changes(view.nodes["n1"], seen=NodeObservation(), fence_confirmed=is_confirmed_off),
    }
    decision = decide(replace(view, nodes=nodes, cold=True, leader_since=NOW), NOW)
    assert decision.groups["shop"].assignment.node == assigned
