"""Test that a virtual IP is rejected if a node or another machine has it."""

import asyncio
from collections.abc import Sequence
from typing import Any, cast

import pytest

from hasys.api.server.address_conflicts import SKIP_PROBE_LABEL, NewAddressCheck, check_address_conflicts
from hasys.model.errors import Refused
from hasys.model.placement_records import NodeState
from hasys.store.commit_and_node_metrics_cache import StoreMetrics
from hasys.v1 import api_pb2 as api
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


ADDRESS, MAC = "10.77.0.100", "02:00:00:00:00:99"
FREE, TAKEN = api.ProbeAddressesResponse(), api.ProbeAddressesResponse(macs={ADDRESS: MAC})
OWN = api.ProbeAddressesResponse(own={ADDRESS: "eth0"})


class Nodes:
    """Nodes that give these responses. One with None hangs, and any other that is no observer refuses."""

    def __init__(self, **responses: api.ProbeAddressesResponse | None) -> None:
        self._responses = responses
        self.asked: dict[str, dict[str, str]] = {}

    def serves(self, node: str) -> bool:
        return node != "observer"

    async def probe_addresses(self, request: api.ProbeAddressesRequest) -> api.ProbeAddressesResponse:
        self.asked[request.node] = dict(request.interfaces)
        if request.node not in self._responses:
            raise Refused("no connection")
        return self._responses[request.node] or await asyncio.Future()

    def check(self, *objects: pb.Object, stored: Sequence[pb.Object] = ()) -> list[str]:
        log, metrics = CommandLog(), StoreMetrics(lambda: 0.0)
        log.must_put(*map(node, ("n1", "n2", "dr", "observer")), *stored)
        for name in self._responses:
            cast(pb.Node, log.machine.node(name)).status.state = NodeState.READY
        metrics.put("n2", mpb.NodeFigures(addresses={"10.77.0.2": "bond0"}))
        check = NewAddressCheck(objects, log.machine, metrics, self)
        return [fault.message for fault in asyncio.run(check.run(0.2))] if check.is_needed else []


@pytest.mark.parametrize("others", [{"n1": FREE}, {"n1": None}, {}], ids=["silent link", "hangs", "down"])
def test_one_node_that_hears_an_answer_is_enough(others: dict[str, api.ProbeAddressesResponse | None]) -> None:
    (fault,) = Nodes(n2=TAKEN, **others).check(group(), vip())
    assert has_message(fault, "validation.address_answers", mac=MAC, address=ADDRESS, node="n2")
    assert Nodes(n2=FREE, **others).check(group(), vip()) == []


def test_address_that_no_node_can_ask_for_is_refused() -> None:
    (fault,) = Nodes(n1=None).check(group(), vip())
    assert has_message(fault, "validation.address_not_probed", names="n1, n2")


def test_member_may_have_the_address_only_in_an_adoption() -> None:
    (fault,) = Nodes(n1=TAKEN, n2=OWN).check(group(), vip())
    assert has_message(fault, "validation.address_configured_on_node", node="n2")
    adopted = group()
    adopted.group.status.adoption.holders["web"] = "n2"
    assert Nodes(n1=TAKEN, n2=OWN).check(adopted, vip()) == []
    assert has_message(Nodes(n1=TAKEN, n2=TAKEN).check(adopted, vip())[0], "validation.address_answers")


def test_address_of_a_remote_site_is_probed_there() -> None:
    nodes, address = Nodes(n1=TAKEN, dr=FREE), vip()
    address.virtual_ip.spec.nodes.append("dr")
    assert nodes.check(address, stored=[group("web", "n1", "dr")]) == []
    assert nodes.asked == {"dr": {f"{ADDRESS}/24": "eth0"}}


def test_neighbor_probes_for_a_group_of_observers() -> None:
    nodes = Nodes(n2=TAKEN)
    assert has_message(nodes.check(group("web", "observer"), vip())[0], "validation.address_answers")
    assert nodes.asked == {"n2": {f"{ADDRESS}/24": "bond0"}}


@pytest.mark.parametrize("name", ["ip", "renamed"])
def test_address_that_hasys_already_has_is_not_probed(name: str) -> None:
    assert Nodes(n1=OWN, n2=TAKEN).check(vip(name), stored=[group(), vip()]) == []


@pytest.mark.parametrize(
    "change",
    [{"spec": {"bgp": True}}, {"spec": {"way_in": pb.Balancer}}, {"metadata": {"labels": {SKIP_PROBE_LABEL: "true"}}}],
    ids=["BGP", "external load balancer", "label"],
)
def test_address_that_others_rightly_answer_for_is_not_probed(change: dict[str, Any]) -> None:
    address = vip()
    address.MergeFrom(pb.Object(virtual_ip=change))
    assert Nodes(n1=TAKEN, n2=TAKEN).check(group(), address) == []
