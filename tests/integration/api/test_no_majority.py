"""Test a cluster that has had no leader for several seconds.

Writes are refused immediately, and each member serves the status from its local state.
"""

import asyncio
import re
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from hasys.api.client import Client
from hasys.api.server.forwarding import no_leader_message
from hasys.manager.outages.no_quorum_polling import probe_servers
from hasys.model.errors import NoMajority, NotFound
from hasys.store.state_machine import ClusterStateMachine as StateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.api.cluster import Cluster, running_cluster
from tests.support.memory_engine import MemoryEngine
from tests.support.messages import english, pattern

pytestmark = pytest.mark.anyio


@pytest.fixture
async def leaderless(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Cluster]:
    """Yield a cluster that counts as leaderless at once, with a shortened search for a quorum in its clients."""
    monkeypatch.setattr("hasys.api.server.forwarding.LEADERLESS_SECONDS", 0.0)
    monkeypatch.setattr("hasys.api.client.rpc_caller.QUORUM_SEARCH_SECONDS", 0.05)
    async with running_cluster(tmp_path) as cluster:
        cluster.elect(None)
        yield cluster


async def test_write_is_refused_without_majority(leaderless: Cluster) -> None:
    client = await leaderless.client()
    obj = pb.Object()
    obj.group.metadata.name = "web"
    with pytest.raises(
        NoMajority,
        match="^no majority: "
        + pattern("api.voters_connected", count=1, total=1, names=re.compile("n[123]"))
        + pattern("consensus.recover_advice", node=re.compile("n[123]"))
        + "$",
    ):
        await client.apply([obj])
    with pytest.raises(NoMajority):
        await client.create_operation(pb.OperationSpec(type=pb.OperationSpec.Pause, group="web"))


@pytest.mark.parametrize(
    ("name", "connected", "expected"),
    [
        ("n1", ("n1", "w", "dr1"), english("api.voters_connected", count=2, total=3, names="n1, w")),
        ("dr1", ("n2",), english("api.voters_connected", count=1, total=3, names="n2")),
        ("dr1", (), english("api.no_voter_reachable", node="dr1", count=3)),
    ],
)
def test_no_leader_message_does_not_count_remote_log_replica(
    name: str, connected: tuple[str, ...], expected: str
) -> None:
    engine = MemoryEngine(StateMachine(), name=name)
    status = replace(engine.status(), leader=None, voters=("n1", "n2", "w"), connected=connected)
    engine.status = lambda: status  # type: ignore[method-assign]
    assert no_leader_message(engine, name) == english("api.no_leader", cause=expected)


async def test_any_member_serves_status_without_leader(leaderless: Cluster) -> None:
    client = await leaderless.client()
    assert (await client.status()).cluster.name == "demo"
    assert (await anext(client.watch_status())).cluster.name == "demo"


@pytest.mark.parametrize("watch", [False, True], ids=["get", "watch"])
async def test_only_the_leader_reports_that_a_group_does_not_exist(leaderless: Cluster, watch: bool) -> None:
    """A store that restarts without a majority lacks the groups that were created after its last snapshot.

    Every client ends a watch on ``NotFound``, but resumes it on ``NoMajority``.
    """
    client = await leaderless.client()

    async def read_status() -> api.StatusResponse:
        if not watch:
            return await client.status("web")
        return await anext(client.stream("/hasys.v1.Status/Watch", api.StatusRequest(group="web"), api.StatusResponse))

    with pytest.raises(NoMajority):
        await read_status()
    leaderless.elect("n1")
    with pytest.raises(NotFound):
        await read_status()


async def test_manager_probe_is_answered_during_election(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The member may fail while it waits for a leader. The manager must know that its groups served until then."""
    monkeypatch.setattr("hasys.api.server.forwarding.LEADERLESS_SECONDS", 3600.0)
    async with running_cluster(tmp_path) as cluster:
        cluster.elect(None)
        responses: asyncio.Queue[api.StatusResponse] = asyncio.Queue()
        client = await cluster.client("admin", "admin", "n2")
        probe = asyncio.create_task(probe_servers(client, lambda: True, responses.put_nowait, AsyncMock()))
        try:
            async with asyncio.timeout(20):
                assert not (await responses.get()).cluster.quorum
                cluster.elect("n1")
                while not (status := await responses.get()).cluster.leader:
                    pass
        finally:
            probe.cancel()
            await asyncio.wait([probe])
        assert status.cluster.HasField("commits"), "only the leader reports these"


async def test_status_watch_never_combines_leader_with_local_state(leaderless: Cluster) -> None:
    """A follower's own status calls every group Blocked. In a cluster with a leader, that would read as an outage."""
    client = await leaderless.client("admin", "admin", "n2")
    watch = client.watch_status()
    await anext(watch)
    leaderless.elect("n1")
    async with asyncio.timeout(20):
        while not (status := await anext(watch)).cluster.leader:
            pass
    await watch.aclose()
    assert status.cluster.HasField("commits"), "only the leader reports these"


async def test_server_with_majority_is_preferred(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first server in the list is partitioned from the other members, but not from the client."""
    monkeypatch.setattr("hasys.api.server.forwarding.LEADERLESS_SECONDS", 0.0)
    async with running_cluster(tmp_path) as cluster:
        for name, member in cluster.members.items():
            member.engine.elect(None if name == "n2" else "n1")
        client = await cluster.client("admin", "admin", "n2", "n1")
        obj = pb.Object()
        obj.group.metadata.name = "web"
        obj.group.spec.nodes.add(name="n1")
        assert (await client.apply([obj])).results[0].action == "created"


async def test_status_watch_moves_to_server_with_majority(leaderless: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """This happens to a remote site's server when the primary site is back but the WAN link is still down."""
    monkeypatch.setattr("hasys.api.client.rpc_caller.LEADER_POLL_SECONDS", 0.01)
    client = await leaderless.client("admin", "admin", "n2", "n1")
    watch = client.watch_status()
    await anext(watch)
    assert client.preferred is client.servers[0]
    leaderless.members["n1"].engine.elect("n1")
    async with asyncio.timeout(20):
        while client.preferred is client.servers[0]:
            await anext(watch)
    await watch.aclose()


@proves("S1a")
async def test_client_leaves_partitioned_server_even_if_next_one_is_unreachable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An agent must go on to the third server instead of returning to its local one, which has no leader."""
    monkeypatch.setattr("hasys.api.server.forwarding.LEADERLESS_SECONDS", 0.0)
    async with running_cluster(tmp_path) as cluster:
        for name, member in cluster.members.items():
            member.engine.elect(None if name == "n2" else "n3")
        await cluster.members["n1"].stop()
        context = cluster.context(cluster.authority.issue("n2", "node"), "n2", "n1", "n3")
        async with Client(replace(context, follow_leader=False)) as client, asyncio.timeout(5):
            response = await anext(client.watch(["Node"]))
            assert response.changes
