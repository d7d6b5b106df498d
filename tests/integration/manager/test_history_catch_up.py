"""Tests that the manager's event store catches up with the API of a real cluster."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import yaml

from hasys.manager.cluster_registry import ClusterRegistry
from hasys.manager.database import Database
from hasys.manager.history.event_store import ALL_TIME, MATCH_ALL, EventStore
from hasys.manager.history.recorder import EventRecorder
from hasys.manager.history.retention_period_setting import RetentionPolicy
from hasys.v1 import objects_pb2 as pb
from tests.support.api.cluster import Cluster, running_cluster

pytestmark = pytest.mark.anyio


@asynccontextmanager
async def running_manager(clusters_dir: Path, database: Database, newest: str) -> AsyncIterator[None]:
    """Run an event recorder. On exit, wait until it has stored an event whose message contains ``newest``."""
    clock = asyncio.get_running_loop().time
    clusters = ClusterRegistry(clusters_dir, clock)
    recorder = EventRecorder(EventStore(database), RetentionPolicy(database), clusters, clock)
    written = asyncio.Event()

    async def on_events(cluster: object, events: list[pb.Event]) -> None:
        if any(newest in event.message for event in events):
            written.set()

    clusters.on_events += [recorder.on_events, on_events]
    watch_task = asyncio.create_task(clusters.run())
    try:
        yield
        async with asyncio.timeout(20):
            await written.wait()
    finally:
        watch_task.cancel()
        await clusters.close()


async def test_events_during_manager_downtime_are_stored_once_without_gap(database: Database, tmp_path: Path) -> None:
    async with running_cluster(tmp_path / "members") as cluster:
        admin = await cluster.client()
        cluster_dir = _write_cluster_dir(cluster, tmp_path / "clusters" / "factory")
        async with running_manager(cluster_dir.parent, database, "Group/first"):
            await admin.apply([_group("first")])
        await admin.apply([_group("second")])
        async with running_manager(cluster_dir.parent, database, "Group/third"):
            await admin.apply([_group("third")])
        stored = await EventStore(database).find(MATCH_ALL, ALL_TIME, 100)
        created = [item.event.message.split()[-1] for item in stored if item.event.reason == "ObjectCreated"]
        assert created == ["Group/third", "Group/second", "Group/first"]
        assert {item.cluster for item in stored} == {"factory"}
        assert not any(item.gap_start for item in stored)


def _group(name: str) -> pb.Object:
    obj = pb.Object()
    obj.group.metadata.name = name
    obj.group.spec.nodes.add(name="n1")
    return obj


def _write_cluster_dir(cluster: Cluster, directory: Path) -> Path:
    """Write the directory with the client configuration that a manager keeps for a cluster."""
    directory.mkdir(parents=True)
    context = cluster.context(cluster.authority.issue("office", "admin"))
    files = {"ca": context.ca, "certificate": context.certificate, "key": context.key}
    tls = {name: str(path) for name, path in files.items()}
    context.key.chmod(0o600)
    (directory / "client.yaml").write_text(yaml.safe_dump({"servers": list(context.servers), "tls": tls}))
    return directory
