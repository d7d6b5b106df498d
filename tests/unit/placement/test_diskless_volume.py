"""Test when a group leaves a node on which the disk of its volume has failed."""

import pytest

from hasys.model.cluster_view import Resource
from hasys.model.database_replica_record import ReplicaRecord
from hasys.model.placement_records import Assignment, GroupRecord, Phase, ResourceState
from tests.support.placement.directories import decide_for, make_group


@pytest.mark.parametrize(
    ("system", "partner", "blocker", "unreachable", "holder"),
    [
        pytest.param("uid", "n2", "", "", "n2", id="in sync"),
        pytest.param("uid", "", "", "", "n1", id="outdated"),
        pytest.param("", "", "", "", "n1", id="no record"),
        pytest.param("uid", "n2", "busy", "", "n1", id="cannot unmount"),
        pytest.param("uid", "n2", "", "n2", "n1", id="peer lost"),
    ],
)
def test_group_moves_only_if_the_peer_can_take_the_volume(
    system: str, partner: str, blocker: str, unreachable: str, holder: str
) -> None:
    volume = Resource("ReplicatedVolume", "data", "n1", 1, ResourceState.RUNNING, degraded=True, move_blocker=blocker)
    record = GroupRecord(Assignment("n1", 1), Phase.RUNNING, copies={"data": ReplicaRecord(system, "n1", 1, partner)})
    group = make_group(
        reports={}, has_directories=False, record=record, resources=(volume,), volumes=frozenset({"data"})
    )
    decision = decide_for(group, unreachable=unreachable).groups["shop"]
    assert (decision.assignment.node, decision.phase is Phase.DEGRADED) == (holder, holder == "n1")
