"""Test that a removed member stops serving and that the other members reject its certificate."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import pytest

from hasys.api.schema.errors import Denied
from hasys.node.membership.leave import was_removed
from hasys.v1 import api_pb2, store_pb2
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.cluster import Cluster, running_cluster
from tests.support.api.pki import node_config
from tests.support.messages import english, pattern

pytestmark = pytest.mark.anyio
TIMEOUT_SECONDS = 30.0
"""Far longer than needed, to allow for busy machines."""


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[Cluster]:
    async with running_cluster(tmp_path) as cluster:
        yield cluster


def remove_member(cluster: Cluster, name: str) -> None:
    """Remove ``name`` from the member lists of the other servers, as their logs would."""
    remaining = tuple(member for member in cluster.specs if member.name != name)
    for other, member in cluster.members.items():
        if other != name:
            member.server.set_members(remaining)


async def drain_stream(stream: AsyncIterator[object]) -> None:
    async for _ in stream:
        pass


@proves("T13")
async def test_watch_of_member_ends_when_it_is_removed(cluster: Cluster) -> None:
    client = await cluster.client("node", "n3", "n1")
    watch = client.watch(["Node"])
    await anext(watch)
    remove_member(cluster, "n3")
    with pytest.raises(Denied, match=pattern("authentication.not_a_member", name="'n3'")):
        await asyncio.wait_for(drain_stream(watch), TIMEOUT_SECONDS)


@proves("T13")
async def test_watch_forwarded_by_removed_member_ends(cluster: Cluster) -> None:
    client = await cluster.client("admin", "admin", "n3")
    watch, status = client.watch(["Node"]), client.watch_status()
    await anext(watch)
    await anext(status)
    remove_member(cluster, "n3")
    with pytest.raises(Denied, match=pattern("authentication.not_a_member", name="'n3'")):
        await asyncio.wait_for(drain_stream(watch), TIMEOUT_SECONDS)
    with pytest.raises(Denied, match=pattern("authentication.not_a_member", name="'n3'")):
        await asyncio.wait_for(drain_stream(status), TIMEOUT_SECONDS)


async def test_watches_of_other_members_continue_without_gap(cluster: Cluster) -> None:
    client = await cluster.client("node", "n2", "n1")
    watch = client.watch(["Node"])
    first = await anext(watch)
    assert len(first.changes) >= 3
    remove_member(cluster, "n3")
    mutation = store_pb2.Mutation(delete=pb.Key(kind="Node", name="n3"))
    command = store_pb2.Command(id="removed", actor="test", mutations=[mutation])
    cluster.members["n1"].engine.apply_now(command.SerializeToString())
    async with asyncio.timeout(TIMEOUT_SECONDS):
        change = (await anext(watch)).changes[0]
    assert (change.type, change.object.node.metadata.name) == (api_pb2.WatchResponse.DELETED, "n3")


@proves("T25")
async def test_member_aware_of_its_removal_serves_only_status(cluster: Cluster) -> None:
    cluster.members["n3"].engine.simulate_removal()
    client = await cluster.client("admin", "admin", "n3")
    server = await client.find()
    stale = api_pb2.ListRequest(kind="Node", consistency=api_pb2.Stale)
    calls = (
        server.unary("/hasys.v1.Resources/List", api_pb2.ListResponse)(stale, timeout=TIMEOUT_SECONDS),
        server.unary("/hasys.v1.Resources/List", api_pb2.ListResponse)(api_pb2.ListRequest(), timeout=TIMEOUT_SECONDS),
        server.stream("/hasys.v1.Resources/Watch", api_pb2.WatchResponse)(
            api_pb2.WatchRequest(), timeout=TIMEOUT_SECONDS
        ),
    )
    for call in calls:
        assert await call.code() is grpc.StatusCode.UNAVAILABLE
        assert await call.details() == english("api.server_removed", node="n3")
    assert (await client.status()).cluster.name == "demo"
    assert (await anext(client.watch_status())).cluster.name == "demo"


async def test_client_fails_over_from_removed_member(cluster: Cluster) -> None:
    cluster.members["n3"].engine.simulate_removal()
    client = await cluster.client("admin", "admin", "n3", "n2")
    assert len((await client.list("Node", stale=True)).objects) == 3
    assert (await anext(client.watch(["Node"]))).changes


@pytest.mark.parametrize("is_running", [True, False])
async def test_member_can_find_out_that_it_was_removed(cluster: Cluster, tmp_path: Path, is_running: bool) -> None:
    config = node_config(tmp_path, "n3", cluster.specs, cluster.authority.issue("n3", "node"))
    assert not await was_removed(config, TIMEOUT_SECONDS)
    remove_member(cluster, "n3")
    cluster.members["n3"].engine.simulate_removal()
    if not is_running:
        await cluster.members["n3"].stop()
    assert await was_removed(config, TIMEOUT_SECONDS)


async def test_removal_is_not_assumed_without_a_response(cluster: Cluster, tmp_path: Path) -> None:
    config = node_config(tmp_path, "n3", cluster.specs, cluster.authority.issue("n3", "node"))
    for member in cluster.members.values():
        await member.stop()
    assert not await was_removed(config, 0.1)
    config.key.unlink()
    assert not await was_removed(config, 0.1)
