"""Test an apply in which one object takes over a name, address or device from another.

The apply is validated against the resulting state, and the claim is never active on two nodes.
"""

import re
from collections.abc import Sequence

import pytest

from hasys.api.schema.errors import Invalid
from hasys.api.schema.kinds import Ref, copy_object, metadata
from hasys.model.errors import NotFound
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb
from tests.support.api.cluster import Cluster
from tests.support.messages import pattern
from tests.support.store.builders import delay, group, vip

pytestmark = pytest.mark.anyio


def disk(name: str, group_name: str = "web", device: str = "/dev/sdb1", after: Sequence[str] = ()) -> pb.Object:
    obj = pb.Object()
    obj.shared_disk.metadata.name = name
    obj.shared_disk.metadata.group = group_name
    obj.shared_disk.spec.device = device
    obj.shared_disk.spec.mount_point = f"/srv/{device[-4:]}"
    obj.shared_disk.spec.after.extend(after)
    return obj


def unit(name: str, group_name: str = "web") -> pb.Object:
    obj = pb.Object()
    obj.systemd_unit.metadata.name = name
    obj.systemd_unit.metadata.group = group_name
    obj.systemd_unit.spec.unit = "nginx.service"
    return obj


def assign(cluster: Cluster, name: str, node: str) -> None:
    """Assign the group to ``node``, so that its deleted resources remain until the node has released them."""
    old = cluster.machine.get(Ref("Group", "", name))
    assert old is not None
    new = copy_object(old)
    new.group.status.assignment.CopyFrom(pb.Assignment(node=node, epoch=1))
    propose(cluster, store_pb2.Mutation(put_status=new))


def purge(cluster: Cluster, ref: Ref) -> None:
    propose(cluster, store_pb2.Mutation(delete=ref.key(), purge=True))


def propose(cluster: Cluster, mutation: store_pb2.Mutation) -> None:
    command = store_pb2.Command(id=str(cluster.machine.revision), mutations=[mutation])
    response = cluster.members["n1"].engine.apply_now(command.SerializeToString()).response
    assert store_pb2.Outcome.FromString(response).done


def actions(response: api_pb2.ApplyResponse) -> dict[str, str]:
    return {result.key.name: result.action for result in response.results}


def monitor(name: str) -> pb.Object:
    obj = pb.Object()
    obj.monitor.metadata.name, obj.monitor.metadata.group = name, "web"
    obj.monitor.spec.tcp.port = 80
    return obj


@pytest.mark.parametrize(
    "new", [vip("new"), delay("ip"), monitor("ip")], ids=["another name", "another kind", "a monitor"]
)
async def test_name_or_address_is_transferred_immediately_within_group(cluster: Cluster, new: pb.Object) -> None:
    client = await cluster.client()
    await client.apply([group(), vip("ip"), delay("d", after=["ip"])])
    assign(cluster, "web", "n1")
    after = delay("d", after=[] if new.HasField("monitor") else [metadata(new).name])
    response = await client.apply([group(), new, after], prune=True)
    assert "pruned" in [result.action for result in response.results]
    assert "created" in [result.action for result in response.results]
    with pytest.raises(NotFound):
        await client.get("VirtualIP", "ip", "web")


async def test_address_of_resource_being_deleted_can_be_reused(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group(), vip("ip")])
    assign(cluster, "web", "n1")
    await client.delete(Ref("VirtualIP", "web", "ip"))
    assert actions(await client.apply([vip("new")])) == {"new": "created"}


@pytest.mark.parametrize("make", [vip, disk, unit])
async def test_transfer_between_groups_waits_until_old_resource_is_released(cluster: Cluster, make: type) -> None:
    client = await cluster.client()
    await client.apply([group("a", "n1"), group("b", "n2"), make("old", "a"), delay("d", "b")])
    assign(cluster, "a", "n1")
    desired = [group("a", "n1"), group("b", "n2"), make("new", "b"), delay("d", "b", after=["new"])]
    assert actions(await client.apply(desired, prune=True, dry_run=True))["new"] == "created"
    revision = cluster.machine.revision
    with pytest.raises(
        Invalid, match=pattern("validation.waits_for_deletion", other=re.compile(r"\S*old"), group="'a'")
    ):
        await client.apply(desired, prune=True)
    assert cluster.machine.revision == revision
    for _ in range(2):
        first = await client.apply(desired, prune=True, in_steps=True)
        assert (actions(first)["new"], actions(first)["d"]) == ("waiting", "unchanged")
        assert [result.waits_for.name for result in first.results if result.action == "waiting"] == ["old"]
    purge(cluster, Ref(first.results[-1].waits_for.kind, "a", "old"))
    second = await client.apply(desired, prune=True, in_steps=True)
    assert (actions(second)["new"], actions(second)["d"]) == ("created", "configured")


async def test_address_is_not_transferred_without_prune(cluster: Cluster) -> None:
    client = await cluster.client()
    await client.apply([group(), vip("ip")])
    with pytest.raises(
        Invalid,
        match=pattern("validation.address_in_use", other="VirtualIP/ip", group="'web'")
        + pattern("validation.prune_hint", name="ip"),
    ):
        await client.apply([group(), vip("new")])
    with pytest.raises(Invalid, match=pattern("validation.address_in_use") + "$"):
        await client.apply([group("db"), vip("new", "db")])
