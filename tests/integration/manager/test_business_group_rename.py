"""Test that the manager itself makes notification rules follow a business group that any client renames."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.notifications.rules import rule_matches
from hasys.manager.server import Manager
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.business_groups import LABEL
from tests.support.api.cluster import Cluster
from tests.support.manager.enrollment import cluster, watched
from tests.support.manager.http_api import manager
from tests.support.messages import english
from tests.support.store.builders import group

__all__ = ["cluster", "manager", "watched"]
pytestmark = pytest.mark.anyio


@asynccontextmanager
async def following(manager: Manager, watched: WatchedCluster) -> AsyncIterator[asyncio.Queue[None]]:
    """Follow the cluster's objects. The queue gets an item whenever the manager has processed a change of groups."""
    processed = asyncio.Queue[None]()
    watched.on_groups = [*manager.clusters.on_groups, lambda _: processed.put(None)]
    task = asyncio.create_task(watched._follow_objects())
    try:
        async with asyncio.timeout(30):
            await processed.get()
            yield processed
    finally:
        task.cancel()
        await asyncio.wait([task])


async def test_rule_follows_also_across_a_restart(manager: Manager, cluster: Cluster, watched: WatchedCluster) -> None:
    admin, store, web = await cluster.client(), manager.dispatcher.store, group("web")

    async def rename(name: str) -> None:
        web.group.metadata.labels[LABEL] = name
        await admin.apply([web])

    await rename("Sales")
    store.put_rule(pb.Rule(id="r", contacts=["c"], grade="Warning", business_groups=["Sales"]))
    store.enqueue_incident("c", pb.Incident(cluster="c", group="web", grade="Warning", labels={LABEL: "Sales"}), 1.0)
    async with following(manager, watched) as processed:
        await rename("Shop")
        await processed.get()
    assert store.rules["r"].business_groups == ["Shop"]
    (queued,) = store.outbox.entries.values()
    assert rule_matches(store.rules["r"], queued.incident)

    await rename("Retail")
    await manager._references.load()
    async with following(manager, watched):
        await store.load()
    assert store.rules["r"].business_groups == ["Retail"]
    (entry,) = await manager.accounts.audit_entries(0, 1)
    assert entry.what == english("audit.rule_follows_rename", old="Shop", new="Retail")
