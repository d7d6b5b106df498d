"""Test the validation of a NetbiosName, and its responses to name service packets."""

from typing import Any

import pytest

from hasys.api.schema.validation import check_objects
from hasys.resources.netbios_name import packets
from hasys.resources.netbios_name.packets import Name, Packet
from hasys.resources.netbios_name.responder import response_to
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.nodes import node
from tests.support.messages import has_message
from tests.support.store.builders import CommandLog, group

pytestmark = proves("A29")

ADDRESS = "192.0.2.100"
SHOP = Name("SHOP", packets.FILE_SERVER)
FRED = b"\x20EGFCEFEECACACACACACACACACACACACA\x00"
"""The example of RFC 1002, section 4.1."""


def respond(data: bytes) -> Packet | None:
    request = packets.decode(data)
    response = request and response_to(request, "SHOP", ADDRESS)
    return packets.decode(response) if isinstance(response, bytes) else None


def test_query_has_the_format_of_rfc_1002() -> None:
    header = bytes.fromhex("1234 0110 0001 0000 0000 0000")
    assert packets.query(0x1234, Name("FRED", 0x20), broadcast=True) == header + FRED + bytes.fromhex("0020 0001")


@pytest.mark.parametrize("name", [SHOP, Name("shop", packets.WORKSTATION)])
def test_query_for_the_name_gets_the_address(name: Name) -> None:
    response = respond(packets.query(7, name, broadcast=True))
    assert response is not None
    assert (response.transaction, response.result, response.addresses) == (7, 0, (ADDRESS,))


@pytest.mark.parametrize("name", [Name("SHOPS", packets.FILE_SERVER), Name("SHOP", 0x1C)])
def test_query_for_another_name_is_denied_only_if_it_is_not_a_broadcast(name: Name) -> None:
    assert respond(packets.query(7, name, broadcast=True)) is None
    response = respond(packets.query(7, name, broadcast=False))
    assert response is not None
    assert response.result == packets.NAME_NOT_FOUND


def test_only_a_registration_of_the_name_for_another_address_gets_an_objection() -> None:
    response = respond(packets.registration(7, SHOP, "192.0.2.9", 0))
    assert response is not None
    assert response.result == packets.NAME_IN_USE
    assert respond(packets.registration(7, SHOP, ADDRESS, 0)) is None
    assert respond(packets.registration(7, Name("OTHER", 0), "192.0.2.9", 0)) is None


def test_response_gets_no_response() -> None:
    request = packets.decode(packets.query(7, SHOP, broadcast=False))
    assert request is not None
    assert respond(packets.address_response(request, "192.0.2.9", 0)) is None


@pytest.mark.parametrize("data", [packets.query(7, SHOP, broadcast=False), packets.registration(7, SHOP, "0.0.0.1", 0)])
def test_damaged_packet_raises_no_error(data: bytes) -> None:
    for length in range(len(data)):
        assert respond(data[:length]) is None
        for byte in (b"\x00", b"\x50", b"\xff"):
            respond(data[:length] + byte + data[length + 1 :])


def address(name: str, prefix: str, group_name: str = "web") -> pb.Object:
    spec = pb.VirtualIPSpec(address=prefix, interface=pb.Interface(name="eth0"))
    return pb.Object(virtual_ip=pb.VirtualIP(metadata=pb.Metadata(name=name, group=group_name), spec=spec))


def netbios(resource: str = "name", group_name: str = "web", **spec: Any) -> pb.Object:
    fields = pb.NetbiosNameSpec(**{"name": "SHOP", "after": ["ip"], **spec})
    return pb.Object(netbios_name=pb.NetbiosName(metadata=pb.Metadata(name=resource, group=group_name), spec=fields))


def faults(*objects: pb.Object) -> str:
    log = CommandLog()
    log.must_put(node("n1", "10.0.0.1"), node("n2", "10.0.0.2"), group(), group("other"))
    log.must_put(address("ip", "10.0.0.100/24"), address("ip6", "fd00::1/64"), address("host", "10.0.0.101/32"))
    log.must_put(address("ip", "10.0.0.102/24", "other"))
    return "\n".join(fault.message for fault in check_objects(objects, log.machine))


def test_name_with_a_broadcast_network_or_a_wins_server_is_valid() -> None:
    assert faults(netbios(name="Shop_1-of-15chr"), netbios("second", after=["host"], wins_servers=["10.0.0.53"])) == ""


@pytest.mark.parametrize(
    ("objects", "code"),
    [
        ([netbios(name="SIXTEEN-LETTERS1")], "format.netbios_name"),
        ([netbios(name="shop.example")], "format.netbios_name"),
        ([netbios(name="\\\\SHOP")], "format.netbios_name"),
        ([netbios(name="매장")], "format.netbios_name"),
        ([netbios(wins_servers=["fd00::53"])], "validation.wins_not_ipv4"),
        ([netbios(after=[])], "validation.netbios_needs_address"),
        ([netbios(after=["ip6"])], "validation.netbios_needs_address"),
        ([netbios(after=["host"])], "validation.netbios_no_broadcast"),
        ([netbios(), netbios("second", name="STORE")], "validation.netbios_address_shared"),
        ([netbios(), netbios("name", "other", name="shop")], "validation.already_claimed"),
    ],
)
def test_name_that_cannot_work_is_refused(objects: list[pb.Object], code: str) -> None:
    assert has_message(faults(*objects), code)
