"""Test that a group can have a different virtual IP at another site (A25)."""

import pytest

from hasys.api.schema import virtual_ip_interfaces
from hasys.api.schema.kinds import virtual_ip
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.messages import english

pytestmark = proves("A25")


def group(*nodes: str, mode: pb.GroupSpec.Mode = pb.GroupSpec.Mirror) -> pb.Group:
    spec = pb.GroupSpec(nodes=[pb.GroupNode(name=name) for name in nodes], mode=mode)
    return pb.Group(metadata=pb.Metadata(name="web"), spec=spec)


@pytest.mark.parametrize(
    ("nodes", "expected"), [((), ("eth0", "eth0")), (("n1",), ("eth0", "")), (("n1", "dr1"), ("eth0", "eth0"))]
)
def test_address_applies_to_listed_nodes_or_to_all_by_default(
    nodes: tuple[str, ...], expected: tuple[str, str]
) -> None:
    spec = pb.VirtualIPSpec(address="10.0.0.9/24", nodes=nodes, interface=pb.Interface(name="eth0"))
    assert tuple(virtual_ip_interfaces.interface_on(spec, node) for node in ("n1", "dr1")) == expected


def test_address_nodes_are_rejected_outside_group_and_in_farms() -> None:
    spec = pb.VirtualIPSpec(nodes=["n1", "n9"])
    assert list(virtual_ip.check_nodes_against_group(spec, group("n1", "dr1"))) == [
        ("spec.nodes[1]", english("validation.node_not_candidate", group="'web'", node="'n9'", names="n1, dr1"))
    ]
    (fault,) = virtual_ip.check_nodes_against_group(pb.VirtualIPSpec(nodes=["n1"]), group("n1", mode=pb.GroupSpec.Farm))
    assert fault[0] == "spec.nodes"


def test_per_node_interface_overrides_default_interface() -> None:
    spec = pb.VirtualIPSpec(interface=pb.Interface(name="eth0", per_node={"n2": "ens3"}))
    assert [virtual_ip_interfaces.interface_on(spec, node) for node in ("n1", "n2")] == ["eth0", "ens3"]
    assert virtual_ip_interfaces.interface_on(pb.VirtualIPSpec(), "n1") == ""
