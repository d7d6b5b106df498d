"""Tests that admission requires the cluster level of an object's newest feature."""

from hasys.api.schema.kinds import wrap
from hasys.api.server.resources_service import _required_cluster_level
from hasys.model import cluster_level
from hasys.v1 import objects_pb2 as pb


def test_farm_with_takeover_requires_the_level_of_takeover() -> None:
    farm = pb.Group(spec=pb.GroupSpec(mode=pb.GroupSpec.Farm, nodes=[pb.GroupNode(name="n1")]))
    assert _required_cluster_level(wrap(farm))[1] == cluster_level.FARMS
    farm.spec.nodes[0].takeover = pb.GroupNode.Manual
    assert _required_cluster_level(wrap(farm))[1] == cluster_level.SITES
