"""Test that a virtual IP is rejected if a node has reported it as one of its own addresses."""

from __future__ import annotations

import pytest

from hasys.api.server.address_conflicts import check_address_conflicts
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english, has_message
from tests.support.store.builders import CommandLog, group, vip


def node(name: str) -> pb.Object:
    obj = pb.Object()
    obj.node.metadata.name = name
    return obj


@pytest.fixture
def metrics() -> StoreMetrics:
    reported = StoreMetrics(lambda: 0.0)
    reported.put("n2", mpb.NodeFigures(addresses={"10.0.0.50": "eth1", "fd00::50": "eth1"}))
    return reported


@pytest.mark.parametrize(
    ("address", "free"), [("10.0.0.50/32", False), ("FD00:0::50/64", False), ("10.0.0.51/24", True)]
)
def test_address_owned_by_node_is_rejected_in_any_notation(metrics: StoreMetrics, address: str, free: bool) -> None:
    log = CommandLog()
    log.must_put(node("n1"), node("n2"), group("web", "n1"))
    faults = [str(fault) for fault in check_address_conflicts([vip(address=address)], log.machine, metrics)]
    assert (faults == []) == free
    assert free or has_message(
        faults[0],
        "validation.address_configured_on_node",
        interface="eth1",
        node="n2",
        advice=english("validation.free_address_hint"),
    )


def test_stored_address_is_rechecked_only_for_node_added_to_group(metrics: StoreMetrics) -> None:
    log = CommandLog()
    log.must_put(node("n1"), node("n2"), group("web", "n1"), vip(address="10.0.0.50/24"))
    assert list(check_address_conflicts([vip(address="10.0.0.50/24"), group("web", "n1")], log.machine, metrics)) == []
    (fault,) = check_address_conflicts([group("web", "n1", "n2")], log.machine, metrics)
    assert fault.field == "spec.nodes"
