"""Test the validation of a virtual IP that is announced by BGP, and the interfaces that it uses."""

import pytest

from hasys.api.schema.kinds import virtual_ip
from hasys.api.schema.virtual_ip_interfaces import interface_on, monitored_interface_on
from hasys.v1 import objects_pb2 as pb


@pytest.mark.parametrize(
    ("spec", "fields"),
    [
        (pb.VirtualIPSpec(address="192.0.2.1/32"), []),
        (pb.VirtualIPSpec(address="2001:db8::1/128", interface=pb.Interface(name="lo")), []),
        (pb.VirtualIPSpec(address="192.0.2.1/24"), ["spec.address"]),
        (pb.VirtualIPSpec(address="2001:db8::1/64"), ["spec.address"]),
        (pb.VirtualIPSpec(address="fe80::1/128"), ["spec.address"]),
        (pb.VirtualIPSpec(address="192.0.2.1/32", interface=pb.Interface(name="eth0")), ["spec.interface"]),
        (pb.VirtualIPSpec(address="192.0.2.1/32", interface=pb.Interface(per_node={"n1": "eth0"})), ["spec.interface"]),
        (pb.VirtualIPSpec(address="192.0.2.1/32", virtual_mac="auto"), ["spec.virtualMAC"]),
    ],
)
def test_only_routable_host_addresses_on_lo_are_accepted(spec: pb.VirtualIPSpec, fields: list[str]) -> None:
    assert [field for field, _ in virtual_ip.check_bgp(spec, pb.Group())] == fields


def test_farm_is_refused() -> None:
    farm = pb.Group(spec=pb.GroupSpec(mode=pb.GroupSpec.Farm))
    assert [field for field, _ in virtual_ip.check_bgp(pb.VirtualIPSpec(address="192.0.2.1/32"), farm)] == ["spec.bgp"]


def test_address_is_on_lo_and_depends_on_the_sessions_of_its_ip_version() -> None:
    spec = pb.VirtualIPSpec(address="2001:db8::1/128", bgp=True, nodes=["n1"])
    assert (interface_on(spec, "n1"), monitored_interface_on(spec, "n1")) == ("lo", "BGP/IPv6")
    assert (interface_on(spec, "n2"), monitored_interface_on(spec, "n2")) == ("", "")
