"""Test connection age and stream limits, and how agents watch and reconnect as the cluster grows."""

import asyncio
import os
from contextlib import aclosing
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from hasys.api.client import retry
from hasys.api.client.tls import MAX_CONNECTION_AGE_MS, SERVER_OPTIONS
from hasys.api.server import forwarding, grpc_server, resources_service
from hasys.reconciler.cluster.store_client import AgentReport, StoreClient
from hasys.store import node_watches
from hasys.v1 import objects_pb2 as pb
from hasys.v1.api_pb2 import WatchResponse
from tests.support.api.cluster import running_cluster
from tests.support.api.objects import group
from tests.support.store.watch_changes import ADDED, DELETED, SYNCED, change_summary

pytestmark = pytest.mark.anyio


async def test_calls_and_open_watch_survive_max_connection_age(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert dict(SERVER_OPTIONS)["grpc.max_connection_age_ms"] == MAX_CONNECTION_AGE_MS
    options = {**dict(SERVER_OPTIONS), "grpc.max_connection_age_ms": 300}
    monkeypatch.setattr(grpc_server, "SERVER_OPTIONS", tuple(options.items()))
    async with running_cluster(tmp_path, ("n1",)) as cluster, asyncio.timeout(20):
        client, (spec,) = await cluster.client(), cluster.specs
        names, synced = asyncio.Queue[str](), asyncio.Event()

        async def watch() -> None:
            async for response in client.watch(["Group"]):
                for change in response.changes:
                    if change.type == WatchResponse.SYNCED:
                        assert not synced.is_set(), "the watch was restarted"
                        synced.set()
                    elif synced.is_set():
                        names.put_nowait(change.object.group.metadata.name)

        watch_task = asyncio.create_task(watch())
        await synced.wait()
        local_ports: set[int] = set()
        while len(local_ports) < 3:  # every call succeeds on any connection
            await client.list("Group")
            local_ports |= {
                conn.laddr.port
                for conn in psutil.Process(os.getpid()).net_connections("tcp")
                if conn.raddr and conn.raddr.port == spec.api_port
            }
        await client.apply([group("web", "n1")])
        assert await names.get() == "web"
        watch_task.cancel()


async def test_follower_forwards_more_watches_than_one_connection_carries(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a single connection to the leader, the next forwarded call would block forever."""
    monkeypatch.setattr(forwarding, "MAX_CALLS_PER_CONNECTION", 2)
    options = {**dict(SERVER_OPTIONS), "grpc.max_concurrent_streams": 2}
    monkeypatch.setattr(grpc_server, "SERVER_OPTIONS", tuple(options.items()))
    async with running_cluster(tmp_path, ("n1", "n2")) as cluster, asyncio.timeout(20):
        clients = [await cluster.client("admin", "admin", "n2", follow_leader=False) for _ in range(5)]
        watches = [client.watch(["Group"]) for client in clients]
        for watch in watches:
            await anext(watch)
        await clients[0].apply([group("web", "n1")])
        assert [(await anext(watch)).changes[0].object.group.metadata.name for watch in watches] == ["web"] * 5


async def test_agent_watch_narrows_in_large_cluster_and_widens_in_small_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_cluster(tmp_path) as cluster, asyncio.timeout(20):
        admin, agent = await cluster.client(), await cluster.client("node", "n2")
        await admin.apply([group("own", "n2"), group("other", "n1")])
        cluster.elect("n1")  # notify listeners, as an engine does
        watch = agent.watch(["Group", "Event"], node="n2")
        assert [entry for entry in change_summary(await anext(watch)) if entry[1] in ("other", "own", "")] == [
            (ADDED, "other"), (ADDED, "own"), (SYNCED, ""),
        ]  # fmt: skip
        await agent.report("n2", events=[pb.Event(type="Normal", reason="X", message="m")])
        assert (await anext(watch)).changes[0].object.event.reason == "X"  # each relist names this event as known
        for threshold, change in ((2, DELETED), (3, ADDED)):
            monkeypatch.setattr(node_watches, "SMALL_CLUSTER_MEMBERS", threshold)
            cluster.elect(None)
            cluster.elect("n1")
            assert change_summary(await anext(watch)) == [(change, "other"), (SYNCED, "")]


@pytest.mark.parametrize(("rate", "max_delay"), [(80, retry.INITIAL_BACKOFF_SECONDS), (1, 3)], ids=["small", "large"])
async def test_agent_reconnects_are_spread_out_in_large_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rate: int, max_delay: float
) -> None:
    monkeypatch.setattr(resources_service, "MAX_REPORTS_PER_SECOND", rate)
    bounds, paused = list[float](), asyncio.Event()

    def uniform(low: float, high: float) -> float:
        bounds.append(high)
        paused.set()
        return low

    async with running_cluster(tmp_path) as cluster, asyncio.timeout(20):
        agent = StoreClient(await cluster.client("node", "n2"), "n2")
        await agent.report(AgentReport({}))
        monkeypatch.setattr(retry, "random", SimpleNamespace(uniform=uniform))
        async with aclosing(agent.watch()) as watch:
            for request in (partial(anext, watch), partial(agent.report, AgentReport({}))):
                cluster.elect(None)
                bounds.clear()
                paused.clear()
                pending = asyncio.ensure_future(request())
                await paused.wait()
                cluster.elect("n1")
                await pending
                assert bounds[0] == max_delay
