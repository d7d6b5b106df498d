"""Test that a load balancer is validated against its address, its servers and its group's start order."""

from typing import Any

import pytest

from hasys.api.schema.post_lease_stop_time import can_outlive_lease
from hasys.api.schema.validation import check_objects
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.nodes import node
from tests.support.store.builders import CommandLog, group, vip

pytestmark = proves("E3")


@pytest.fixture
def log() -> CommandLog:
    store = CommandLog()
    store.must_put(
        node("n1", "10.0.0.1"), node("n2", "10.0.0.2"), node("w", "10.0.0.3", role=pb.NodeSpec.Witness), group()
    )
    return store


def balancer(name: str = "lb", *servers: str, **spec: Any) -> pb.Object:
    fields: dict[str, Any] = {"address": "10.77.0.100", "port": 80, **spec}
    fields.setdefault(
        "servers", [pb.RealServer(address=address) for address in servers or ("10.77.0.11", "10.77.0.12")]
    )
    metadata = pb.Metadata(name=name, group="web")
    return pb.Object(load_balancer=pb.LoadBalancer(metadata=metadata, spec=pb.LoadBalancerSpec(**fields)))


def faulty_fields(log: CommandLog, *objects: pb.Object) -> list[tuple[str, str]]:
    return [(fault.ref.name, fault.field) for fault in check_objects(objects, log.machine)]


def test_balancer_needs_virtual_ip_of_group_that_starts_after_it(log: CommandLog) -> None:
    assert faulty_fields(log, balancer(), vip(after=["lb"])) == []
    assert faulty_fields(log, balancer()) == [("lb", "spec.address")]
    assert faulty_fields(log, balancer(), vip()) == [("ip", "spec.after")]
    assert faulty_fields(log, balancer("lb"), balancer("second", port=443), vip(after=["lb"])) == [("ip", "spec.after")]
    log.must_put(balancer(), vip(after=["lb"]))
    assert faulty_fields(log, vip()) == [("ip", "spec.after")], "also when the address alone is applied"


def test_virtual_ip_may_depend_on_balancer_indirectly(log: CommandLog) -> None:
    step = pb.Object(delay=pb.Delay(metadata=pb.Metadata(name="wait", group="web")))
    step.delay.spec.duration.seconds = 1
    step.delay.spec.after.append("lb")
    assert faulty_fields(log, balancer(), step, vip(after=["wait"])) == []


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({"servers": []}, "servers"),
        ({"servers": [pb.RealServer(address="10.77.0.11"), pb.RealServer(address="10.77.0.11")]}, "servers[1].address"),
        ({"servers": [pb.RealServer(address="10.77.0.100")]}, "servers[0].address"),
        ({"servers": [pb.RealServer(address="fd00::1")]}, "servers[0].address"),
        ({"servers": [pb.RealServer(address="10.77.0.11", port=8080)]}, "servers[0].port"),
        ({"servers": [pb.RealServer(address="10.0.0.2")]}, "servers[0].address"),
        ({"port": 0}, "port"),
        ({"check": pb.ServerCheck(tcp=pb.TcpCheck(send="x"))}, "check.tcp.send"),
        ({"check": pb.ServerCheck(tcp=pb.TcpCheck(), http=pb.HttpCheck())}, "check"),
        ({"check": pb.ServerCheck(http=pb.HttpCheck(path="health"))}, "check.http.path"),
        ({"check": pb.ServerCheck(http=pb.HttpCheck(statuses=[20]))}, "check.http.statuses[0]"),
    ],
)
def test_invalid_spec_is_reported_with_its_field(log: CommandLog, spec: dict[str, Any], field: str) -> None:
    faults = faulty_fields(log, balancer(**spec), vip(after=["lb"]))
    assert [fault for fault in faults if fault[0] == "lb"] == [("lb", f"spec.{field}")]


def test_nat_forwarding_allows_different_server_port(log: CommandLog) -> None:
    servers = [pb.RealServer(address="10.77.0.11", port=8080)]
    assert faulty_fields(log, balancer(servers=servers, forwarding=pb.LoadBalancerSpec.NAT), vip(after=["lb"])) == []


def test_two_balancers_cannot_share_port_and_protocol(log: CommandLog) -> None:
    log.must_put(balancer(), vip(after=["lb"]))
    address = vip(after=["lb", "more"])
    assert faulty_fields(log, balancer("more"), address) == [("more", "spec.port")]
    assert faulty_fields(log, balancer("more", protocol=pb.LoadBalancerSpec.UDP), address) == []


def test_balancer_rules_do_not_outlive_lease() -> None:
    assert not can_outlive_lease([balancer().load_balancer, vip().virtual_ip])
    assert can_outlive_lease([balancer().load_balancer, pb.Application()])
