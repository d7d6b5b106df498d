"""Test a newly elected leader that has not yet received the nodes' interfaces."""

import asyncio

import pytest

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref, copy_object
from hasys.api.server import resources_service
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.api.cluster import Cluster
from tests.support.messages import pattern
from tests.support.store.builders import group, vip

pytestmark = pytest.mark.anyio


def mark_ready(cluster: Cluster, node: str) -> None:
    """Store the state Ready for ``node``, as an earlier leader would have."""
    stored = cluster.machine.get(Ref("Node", "", node))
    assert stored is not None
    updated = copy_object(stored)
    updated.node.status.state = "Ready"
    command = store_pb2.Command(mutations=[store_pb2.Mutation(put_status=updated)])
    cluster.members["n1"].engine.apply_now(command.SerializeToString())


def without_interface() -> pb.Object:
    obj = vip(address="10.0.0.50/24")
    obj.virtual_ip.spec.ClearField("interface")
    return obj


async def test_apply_waits_for_first_report_of_ready_node(cluster: Cluster) -> None:
    mark_ready(cluster, "n1")
    client, agent = await cluster.client(), await cluster.client("node", "n1")
    applying = asyncio.create_task(client.apply([group("web", "n1"), without_interface()]))
    await agent.report("n1", figures=mpb.NodeFigures(addresses={"10.0.0.1": "eno1"}))
    await applying
    assert (await client.get("VirtualIP", "ip", "web")).virtual_ip.spec.interface.name == "eno1"


async def test_apply_wait_is_bounded_and_skipped_for_lost_node(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = await cluster.client()
    objects = [group("web", "n1"), without_interface()]
    monkeypatch.setattr(resources_service, "REPORT_WAIT_SECONDS", 1000)
    with pytest.raises(Invalid, match=pattern("validation.no_interface_in_network", node="n1")):
        await client.apply(objects)
    monkeypatch.setattr(resources_service, "REPORT_WAIT_SECONDS", 0.01)
    mark_ready(cluster, "n1")
    with pytest.raises(Invalid, match=pattern("validation.no_interface_in_network", node="n1")):
        await client.apply(objects)
