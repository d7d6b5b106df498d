"""Tests that the event recorder loses no events when the database cannot be written."""

import asyncio
import shutil
import sqlite3
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.api.client.resumable_watch import WatchMerger
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.cluster_state import ClusterState, SentRevisions
from hasys.manager.database import Database
from hasys.manager.history.event_store import ALL_TIME, EventStore
from hasys.manager.history.recorder import EventRecorder
from hasys.manager.history.retention_period_setting import RetentionPolicy
from hasys.manager.history.search_query_parser import parse_query
from hasys.model.errors import Unreached
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.full_disk import limit_file_size
from tests.support.manager.event_builders import T0, event
from tests.support.manager.registry import Registry
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio


@pytest.fixture
def clusters(tmp_path: Path) -> Registry:
    return Registry(tmp_path / "clusters", lambda: T0 + 100.0)


def add_cluster(clusters: Registry, cluster_id: str = "a") -> WatchedCluster:
    """Add a cluster that has just responded, and whose leader's clock is 100 seconds after ``T0``."""
    cluster = clusters.add(cluster_id)
    cluster._on_status(api.StatusResponse(cluster={"quorum": True, "time": {"seconds": T0 + 100}}))
    return cluster


def add_events(clusters: Registry, cluster: WatchedCluster, count: int = 1) -> list[pb.Event]:
    """Commit events, of which the n-th of the cluster happens n seconds after ``T0``. Return them as stored."""
    store = clusters.stores[cluster.id]
    before = len(store.machine.list("Event"))
    store.put(*(event(number, at=number) for number in range(before + 1, before + count + 1)))
    return [obj.event for obj in store.machine.list("Event")[before:]]


def make_recorder(database: Database, clusters: Registry, clock_offset: float = 0.0) -> EventRecorder:
    """Create a recorder whose clock is ``clock_offset`` seconds ahead of the cluster's."""

    def now() -> float:
        return T0 + 100.0 + clock_offset

    return EventRecorder(EventStore(database), RetentionPolicy(database), clusters, now)


async def stored_numbers(database: Database) -> list[int]:
    stored = await EventStore(database).find(parse_query("", lambda name: [name]), ALL_TIME, 100)
    return sorted(item.event.time.seconds - T0 for item in stored)


async def test_events_are_written_later_without_gap_when_database_is_locked(
    clusters: Registry, template_database: Path, tmp_path: Path
) -> None:
    file = shutil.copy(template_database, tmp_path / "other.db")
    database = Database(f"sqlite:///{file}", busy_timeout=0)
    cluster = add_cluster(clusters)
    recorder = make_recorder(database, clusters)
    await recorder.on_events(cluster, add_events(clusters, cluster, 2))
    other = sqlite3.connect(file, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    await recorder.on_events(cluster, add_events(clusters, cluster))
    await recorder.on_events(cluster, add_events(clusters, cluster, 3))
    await recorder.catch_up()
    assert await stored_numbers(database) == [1, 2]
    other.execute("ROLLBACK")
    clusters.stores["a"].fail_requests(Unreached("no server answers"))
    await recorder.catch_up()
    clusters.stores["a"].stop_failing_requests()
    await recorder.catch_up()
    await recorder.on_events(cluster, add_events(clusters, cluster))
    assert await stored_numbers(database) == [1, 2, 3, 4, 5, 6, 7]
    assert await EventStore(database).gaps("a", ALL_TIME) == []
    database.close()
    other.close()


async def test_full_disk_loses_no_event(clusters: Registry, database: Database) -> None:
    cluster = add_cluster(clusters)
    recorder = make_recorder(database, clusters)
    await recorder.on_events(cluster, add_events(clusters, cluster, 2))
    with limit_file_size(4096):
        await recorder.on_events(cluster, add_events(clusters, cluster, 50))
        await recorder.catch_up()
        assert await stored_numbers(database) == [1, 2]
        assert has_message(recorder.error, "manager_database.unavailable")  # The web UI shows this error.
    await recorder.catch_up()
    assert await stored_numbers(database) == list(range(1, 53))


async def test_watermark_advances_only_for_reachable_clusters(
    clusters: Registry, database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.manager.cluster_registry.time", SimpleNamespace(monotonic=lambda: 1000.0))
    reachable, unreachable = add_cluster(clusters), add_cluster(clusters, "b")
    unreachable.last_contact = 1000.0 - 80.0
    recorder = make_recorder(database, clusters)
    for cluster in (reachable, unreachable):
        await recorder.on_events(cluster, add_events(clusters, cluster))
    await recorder.update_watermarks()
    coverage = await EventStore(database).stored_time_ranges(["a", "b", "c"])
    spans = {name: tuple(time // 10**6 - T0 for time in times) for name, times in coverage.items()}
    assert spans == {"a": (1, 100), "b": (1, 1)}


async def test_events_are_not_pruned_when_manager_clock_jumps_years_ahead(
    clusters: Registry, database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.manager.history.recorder.RETRY_SECONDS", 0)
    cluster, pruned = add_cluster(clusters), asyncio.Event()
    recorder = make_recorder(database, clusters, clock_offset=10 * 365 * 86400)
    await recorder.on_events(cluster, add_events(clusters, cluster, 3))
    prune = EventStore.prune

    async def prune_and_signal(events: EventStore, before: int) -> int:
        count = await prune(events, before)
        pruned.set()
        return count

    monkeypatch.setattr(EventStore, "prune", prune_and_signal)
    running = asyncio.create_task(recorder.run())
    async with asyncio.timeout(5):
        await pruned.wait()
    running.cancel()
    assert await stored_numbers(database) == [1, 2, 3]


def test_watch_reports_event_with_reused_number_after_restore() -> None:
    merger = WatchMerger()
    merger.merge(_watch_response(event(1), event(2), event(3)))
    merger.relist()
    restored = event(2)
    restored.metadata.resource_version = 1 << 40
    merged = merger.merge(_watch_response(event(1), restored))
    assert [change.object.event for change in merged.changes] == [restored]


def test_restarted_watch_sends_no_duplicate_events_to_browser() -> None:
    state, sent = ClusterState(), SentRevisions()
    state.apply_object_changes(_watch_response(event(1), event(2)).changes)
    state.take_unsent_changes(sent, lambda _: True)
    state.apply_object_changes(_watch_response(event(1), event(2), event(3)).changes)
    update = state.take_unsent_changes(sent, lambda _: True)
    assert update is not None
    assert [item.metadata.name for item in update.events] == ["e3"]


def test_browser_gets_no_internal_commands_but_the_history_does() -> None:
    state, step = ClusterState(), event(2)
    step.internal = True
    assert len(state.apply_object_changes(_watch_response(event(1), step).changes)) == 2
    update = state.take_unsent_changes(SentRevisions(), lambda _: True)
    assert update is not None
    assert [item.metadata.name for item in update.events] == ["e1"]


def _watch_response(*events: pb.Event) -> api.WatchResponse:
    changes = [api.Change(type=api.WatchResponse.ADDED, object=pb.Object(event=item)) for item in events]
    return api.WatchResponse(changes=changes, resource_version=5)


async def test_watermarks_are_updated_when_clock_is_set_back(
    database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.manager.history.recorder.RETRY_SECONDS", 0)
    monkeypatch.setattr("hasys.manager.history.recorder.WATERMARK_INTERVAL_SECONDS", 0)
    times, updates = iter(range(10**9, 0, -(10**5))), asyncio.Queue[None]()
    events = EventStore(database)
    recorder = EventRecorder(events, RetentionPolicy(database), [], lambda: float(next(times)))

    async def record_update() -> None:
        updates.put_nowait(None)

    monkeypatch.setattr(recorder, "update_watermarks", record_update)
    running = asyncio.create_task(recorder.run())
    async with asyncio.timeout(5):
        for _ in range(3):
            await updates.get()
    running.cancel()


async def test_hung_database_does_not_block_the_event_stream(
    clusters: Registry, database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = add_cluster(clusters)
    recorder, unblocked, transact = make_recorder(database, clusters), asyncio.Event(), database.transact

    async def hang(work: Any) -> Any:
        await unblocked.wait()
        return await transact(work)

    monkeypatch.setattr(database, "transact", hang)
    monkeypatch.setattr("hasys.manager.history.recorder.WRITE_WAIT_SECONDS", 0.0)
    await recorder.on_events(cluster, add_events(clusters, cluster, 2))
    await recorder.on_events(cluster, add_events(clusters, cluster))
    unblocked.set()
    await recorder.catch_up()
    assert await stored_numbers(database) == [1, 2, 3]
