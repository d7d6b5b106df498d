"""Test the roles that users see between the return of a failed node and the adoption of its peer's takeover."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hasys.model.cluster_view import GroupObservation
from hasys.model.placement_records import Phase
from hasys.placement.displayed_node_role import ACTIVE, role_of
from tests.support.placement.directories import NOW, make_group, make_view


@pytest.mark.parametrize(("overrides", "active"), [({}, "n1"), ({"n2": 2}, "n2")])
def test_survivor_is_the_active_while_the_assigned_node_returns(overrides: dict[str, int], active: str) -> None:
    group = make_group(seen=GroupObservation(override_epochs=overrides))
    group = replace(group, record=replace(group.record, phase=Phase.RUNNING))
    view = make_view(group)
    booting = replace(
        view.nodes["n1"], seen=replace(view.nodes["n1"].seen, last_heard=None, confirmed=None, boot_id="")
    )
    view = replace(view, nodes={**view.nodes, "n1": booting}, leader_since=NOW, silent_since=NOW)
    assert [node for node in ("n1", "n2") if role_of(node, group, view) == ACTIVE] == [active]
