"""Test that a virtual IP without an interface gets the interface that is in the network of its address."""

import pytest

from hasys.api.server.address_conflicts import infer_interfaces
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english
from tests.support.store.builders import CommandLog, group, vip


@pytest.fixture
def metrics() -> StoreMetrics:
    reported = StoreMetrics(lambda: 0.0)
    reported.put("n1", mpb.NodeFigures(addresses={"10.0.0.1": "eno1", "fd00::1": "eno1", "10.9.0.1": "eno2"}))
    reported.put("n2", mpb.NodeFigures(addresses={"10.0.0.2": "ens18", "10.9.0.2": "eno2", "10.9.0.3": "eno3"}))
    return reported


def without_interface(address: str) -> pb.Object:
    obj = vip(address=address)
    obj.virtual_ip.spec.ClearField("interface")
    return obj


@pytest.mark.parametrize(
    ("address", "nodes", "name", "per_node"),
    [
        ("10.0.0.50/24", ["n1"], "eno1", {}),
        ("10.0.0.50/24", ["n1", "n2"], "", {"n1": "eno1", "n2": "ens18"}),
        ("fd00::50/64", ["n1"], "eno1", {}),
    ],
)
def test_each_node_uses_its_interface_in_the_address_network(
    metrics: StoreMetrics, address: str, nodes: list[str], name: str, per_node: dict[str, str]
) -> None:
    obj = without_interface(address)
    assert list(infer_interfaces([group("web", *nodes), obj], CommandLog().machine, metrics)) == []
    assert (obj.virtual_ip.spec.interface.name, dict(obj.virtual_ip.spec.interface.per_node)) == (name, per_node)


@pytest.mark.parametrize(
    ("address", "nodes", "message"),
    [
        (
            "10.9.0.50/24",
            ["n2"],
            english("validation.interface_ambiguous", node="n2", network="10.9.0.0/24", names="eno2, eno3"),
        ),
        ("10.7.0.50/24", ["n1"], english("validation.no_interface_in_network", node="n1", network="10.7.0.0/24")),
        ("10.0.0.50/24", ["n3"], english("validation.no_interface_in_network", node="n3", network="10.0.0.0/24")),
    ],
)
def test_ambiguous_or_missing_interface_error_names_node_and_network(
    metrics: StoreMetrics, address: str, nodes: list[str], message: str
) -> None:
    (fault,) = infer_interfaces([group("web", *nodes), without_interface(address)], CommandLog().machine, metrics)
    assert (fault.field, fault.message) == ("spec.interface", message)


def test_stored_interface_is_kept_when_nodes_report_no_addresses(metrics: StoreMetrics) -> None:
    log, reapplied = CommandLog(), without_interface("10.0.0.50/24")
    stored = vip(address="10.0.0.50/24")
    log.must_put(group("web", "n1", "n2"), stored)
    assert list(infer_interfaces([reapplied], log.machine, StoreMetrics(lambda: 0.0))) == []
    assert reapplied.virtual_ip.spec.interface == stored.virtual_ip.spec.interface
