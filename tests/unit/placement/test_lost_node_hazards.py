"""Test which groups wait until a lost node is known to have stopped, and what the status says about them."""

from dataclasses import replace

import pytest

from hasys.api.schema.kinds import Resource, ref_of, wrap
from hasys.api.schema.post_lease_stop_time import max_hazard
from hasys.conversion.placement_input import resource_of
from hasys.model.cluster_view import Candidate, ClusterView, Fencing, Group, PlacementRules
from hasys.model.lost_node_hazard import Hazard
from hasys.model.message_codes import Reason, ReasonKind
from hasys.model.placement_records import Assignment, NodeState, Phase
from hasys.model.timing import PROFILES
from hasys.placement.decide import evaluate_placement
from hasys.placement.group_redundancy_check import explain_no_takeover, explain_not_redundant
from hasys.placement.node_conditions import with_node_unreachable
from hasys.placement.what_if import predict_node_loss
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import has_message
from tests.support.placement.builders import make_node, with_changes

NOW = 100.0
RUNNING = {"node": "n1", "epoch": 1, "state": "Running"}


def disk(*, is_exposed: bool = True, **spec: object) -> pb.SharedDisk:
    status = {**RUNNING, "unreserved_in_guest": is_exposed}
    return pb.SharedDisk(metadata={"name": "data", "group": "db"}, spec=spec, status=status)


def ocf(agent: str, **parameters: str) -> pb.OcfResource:
    spec = {"agent": f"ocf:{agent}", "parameters": parameters}
    return pb.OcfResource(metadata={"name": "data", "group": "db"}, spec=spec, status=RUNNING)


def escaped(kind: type[pb.Application | pb.SystemdUnit | pb.OcfResource], **spec: str) -> Resource:
    return kind(metadata={"name": "data", "group": "db"}, spec=spec, status={**RUNNING, "escaped": True})


def view_of(resource: Resource, **active: object) -> ClusterView:
    nodes = {name: make_node(name, NOW, state=NodeState.READY) for name in ("n1", "n2", "n3")}
    nodes["n1"] = with_changes(nodes["n1"], **active)
    nodes["n1"] = replace(nodes["n1"], record=replace(nodes["n1"].record, watchdog=nodes["n1"].seen.watchdog))
    obj = wrap(resource)
    group = Group("db", (Candidate("n1", 2), Candidate("n2", 1)), resources=(resource_of(ref_of(obj), obj),))
    record = replace(group.record, assignment=Assignment("n1", 1), phase=Phase.RUNNING)
    group = with_changes(group, record=record, may_hold=frozenset({"n1"}))
    return ClusterView(PROFILES["default"], 0.0, 0.0, NOW, nodes=nodes, groups={"db": group})


@pytest.mark.parametrize(
    ("resource", "hazard"),
    [
        (disk(), Hazard.PAUSE),
        (disk(reservation="Auto"), Hazard.PAUSE),
        (disk(reservation="Disabled"), Hazard.NONE),
        (disk(is_exposed=False), Hazard.NONE),
        (ocf("heartbeat:LVM-activate"), Hazard.HANG),
        (ocf("heartbeat:VirtualDomain"), Hazard.HANG),
        (ocf("acme:Widget"), Hazard.HANG),
        (ocf("heartbeat:Filesystem", device="/dev/sdb", directory="/srv", fstype="btrfs"), Hazard.HANG),
        (ocf("heartbeat:Filesystem", device="/dev/sdb", directory="/srv/data", fstype="xfs"), Hazard.NONE),
        (ocf("heartbeat:Filesystem", device="nas:/data", directory="/srv", fstype="nfs"), Hazard.NONE),
        (ocf("heartbeat:nginx"), Hazard.NONE),
        (ocf("heartbeat:IPaddr2"), Hazard.HANG),
        (escaped(pb.OcfResource, agent="ocf:heartbeat:nginx"), Hazard.HANG),
        (escaped(pb.SystemdUnit), Hazard.ESCAPE),
    ],
)
def test_hazard_of_a_stored_resource(resource: Resource, hazard: Hazard) -> None:
    assert max_hazard([type(resource).FromString(resource.SerializeToString())]) is hazard


@pytest.mark.parametrize(
    ("resource", "active", "code"),
    [
        (disk(), {}, "placement.hazard_acceptance"),
        (disk(), {"watchdog": 10.0}, "placement.hazard_without_reservation"),
        (disk(), {"fencing": Fencing("fence_virsh")}, ""),
        (escaped(pb.Application), {"watchdog": 10.0}, "placement.hazard_outside_fence"),
        (escaped(pb.Application), {"fencing": Fencing("fence_virsh")}, ""),
        (ocf("heartbeat:mdraid"), {}, "placement.hazard_without_watchdog"),
        (ocf("heartbeat:mdraid"), {"watchdog": 10.0}, ""),
        (ocf("heartbeat:mdraid"), {"fencing": Fencing("fence_virsh")}, ""),
    ],
)
def test_status_and_forecast_name_the_remedy(resource: Resource, active: dict[str, object], code: str) -> None:
    view = view_of(resource, **active)
    reason, prediction = explain_not_redundant(view.groups["db"], view), predict_node_loss("n1", view)["db"]
    assert has_message(reason, code) if code else not reason
    assert (prediction.node, prediction.reason) == (("", reason) if code else ("n2", ""))
    assert not explain_no_takeover(view.groups["db"], view), "planned moves remain possible"


def test_fence_agent_does_not_help_a_pair() -> None:
    view = replace(view_of(disk(), fencing=Fencing("fence_virsh")), uses_tokens=True, two_node_takeover=True)
    assert has_message(explain_not_redundant(view.groups["db"], view), "placement.hazard_without_reservation")


def test_follower_shares_the_wait_of_its_anchor() -> None:
    view = view_of(disk())
    follower = replace(view.groups["db"], name="app", resources=(), rules=PlacementRules(with_group="db"))
    view = replace(view, groups={**view.groups, "app": follower})
    assert has_message(explain_not_redundant(follower, view), "placement.hazard_without_reservation")


def test_loss_of_the_active_asks_for_a_confirmation() -> None:
    record = evaluate_placement(with_node_unreachable("n1", view_of(disk()))).groups["db"].record
    assert (record.phase, record.typed_reason) == (Phase.BLOCKED, Reason(ReasonKind.LOST_NODE_UNCONFIRMED, ("n1",)))
    assert has_message(record.reason, "placement.lost_with_hazard", node="n1", resource="data")
