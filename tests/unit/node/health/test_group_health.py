"""Test which nodes the health endpoint reports to a load balancer as serving a group."""

import pytest

from hasys.node.health.group_health import GroupPermitStatus, unhealthy_reason
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.health.groups import make_group

pytestmark = proves("E5")


def make_farm(buckets: str) -> dict[str, pb.Group]:
    farm = make_group("web", "n2")
    farm.spec.mode = pb.GroupSpec.Farm
    farm.status.farm.shares["n1"] = buckets
    return {"web": farm, "web@n1": make_group("web@n1", "n1")}


PERMITTED = GroupPermitStatus(3, permitted=True)
ELSEWHERE, FORBIDDEN = "the group is not running on this node", "this node has no permit for the group"


@pytest.mark.parametrize(
    ("groups", "permits", "reason"),
    [
        ({"web": make_group("web", "n1")}, {"web": PERMITTED}, ""),
        ({"web": make_group("web", "n1", phase="Degraded")}, {"web": PERMITTED}, ""),
        ({"web": make_group("web", "n1", phase="Starting")}, {"web": PERMITTED}, "the group is Starting"),
        ({"web": make_group("web", "n1")}, {"web": GroupPermitStatus(3, permitted=False)}, FORBIDDEN),
        ({"web": make_group("web", "n1")}, {}, FORBIDDEN),
        ({"web": make_group("web", "n2")}, {}, ELSEWHERE),
        ({"web": make_group("web", "n2", 4)}, {"web": PERMITTED}, ELSEWHERE),
        ({"web": make_group("web", "n1", 4)}, {"web": PERMITTED}, ELSEWHERE),
        ({"web": make_group("web", "n2")}, {"web": GroupPermitStatus(4, permitted=True)}, ""),  # a quorum override
        ({}, {"web": GroupPermitStatus(4, permitted=True, is_serving=True)}, ""),  # booted without a leader
        ({}, {"web": GroupPermitStatus(4, permitted=False, is_serving=True)}, "the group is unknown on this node"),
        ({}, {"web": PERMITTED}, "the group is unknown on this node"),
        (make_farm("0" * 63 + "1"), {"web@n1": PERMITTED}, ""),
        (make_farm("0" * 64), {"web@n1": PERMITTED}, "this node receives no new clients"),
        (make_farm("f" * 64), {"web@n1": GroupPermitStatus(3, permitted=False)}, FORBIDDEN),
        (make_farm("f" * 64), {"web": PERMITTED}, FORBIDDEN),
    ],
)
def test_group_is_healthy_only_where_it_runs_and_guard_permits_it(
    groups: dict[str, pb.Group], permits: dict[str, GroupPermitStatus], reason: str
) -> None:
    assert unhealthy_reason("web", "n1", groups, permits) == reason


def test_farm_instance_name_is_reported_as_unknown() -> None:
    assert (
        unhealthy_reason("web@n1", "n1", make_farm("f" * 64), {"web@n1": PERMITTED})
        == "the group is unknown on this node"
    )
