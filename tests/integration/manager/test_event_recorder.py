"""Tests that the event recorder loses no events when the database cannot be written."""

from __future__ import annotations

import asyncio
import shutil
import sqlite3
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.api.client.resumable_watch import WatchMerger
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
from tests.support.messages import has_message

pytestmark = pytest.mark.anyio


class FakeCluster:
    """The part of a watched cluster that the recorder uses. It holds the events from ``e1`` to ``newest``."""

    def __init__(self) -> None:
        self.id = self.name = "a"
        self.error = ""
        self.contact_age, self.leader_time = 0.0, T0 + 100.0
        self.client = SimpleNamespace(list=self._list)
        self.outages = SimpleNamespace(has_survivor=False)
        self.newest = 0
        self.reachable = True

    def add_events(self, count: int = 1) -> list[pb.Event]:
        self.newest += count
        return [event(number, at=number) for number in range(self.newest - count + 1, self.newest + 1)]

    async def _list(self, kind: str, *, observed: bool) -> api.ListResponse:
        if not self.reachable:
            raise Unreached("no server answers")
        events = (event(number, at=number) for number in range(1, self.newest + 1))
        return api.ListResponse(objects=[pb.Object(event=item) for item in events])


def make_recorder(database: Database, *clusters: Any, clock_offset: float = 0.0) -> EventRecorder:
    """Create a recorder whose clock is ``clock_offset`` seconds ahead of the cluster's."""

    def now() -> float:
        return T0 + 100.0 + clock_offset

    return EventRecorder(EventStore(database), RetentionPolicy(database), clusters, now)


async def stored_numbers(database: Database) -> list[int]:
    stored = await EventStore(database).find(parse_query("", lambda name: [name]), ALL_TIME, 100)
    return sorted(int(item.event.metadata.name[1:]) for item in stored)


async def test_events_are_written_later_without_gap_when_database_is_locked(
    template_database: Path, tmp_path: Path
) -> None:
    file = shutil.copy(template_database, tmp_path / "other.db")
    database = Database(f"sqlite:///{file}", busy_timeout=0)
    cluster = FakeCluster()
    recorder = make_recorder(database, cluster)
    await recorder.on_events(cluster, cluster.add_events(2))  # type: ignore[arg-type]
    other = sqlite3.connect(file, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    await recorder.on_events(cluster, cluster.add_events())  # type: ignore[arg-type]
    await recorder.on_events(cluster, cluster.add_events(3))  # type: ignore[arg-type]
    await recorder.catch_up()
    assert await stored_numbers(database) == [1, 2]
    other.execute("ROLLBACK")
    cluster.reachable = False
    await recorder.catch_up()
    cluster.reachable = True
    await recorder.catch_up()
    await recorder.on_events(cluster, cluster.add_events())  # type: ignore[arg-type]
    assert await stored_numbers(database) == [1, 2, 3, 4, 5, 6, 7]
    assert await EventStore(database).gaps("a", ALL_TIME) == []
    database.close()
    other.close()


async def test_full_disk_loses_no_event(database: Database) -> None:
    cluster = FakeCluster()
    recorder = make_recorder(database, cluster)
    await recorder.on_events(cluster, cluster.add_events(2))  # type: ignore[arg-type]
    with limit_file_size(4096):
        await recorder.on_events(cluster, cluster.add_events(50))  # type: ignore[arg-type]
        await recorder.catch_up()
        assert await stored_numbers(database) == [1, 2]
        assert has_message(recorder.error, "manager_database.unavailable")  # The web UI shows this error.
    await recorder.catch_up()
    assert await stored_numbers(database) == list(range(1, 53))


async def test_watermark_advances_only_for_reachable_clusters(database: Database) -> None:
    reachable, unreachable = FakeCluster(), FakeCluster()
    unreachable.id, unreachable.contact_age = "b", 80.0
    recorder = make_recorder(database, reachable, unreachable)
    for cluster in (reachable, unreachable):
        await recorder.on_events(cluster, cluster.add_events())  # type: ignore[arg-type]
    await recorder.update_watermarks()
    coverage = await EventStore(database).stored_time_ranges(["a", "b", "c"])
    spans = {name: tuple(time // 10**6 - T0 for time in times) for name, times in coverage.items()}
    assert spans == {"a": (1, 100), "b": (1, 1)}


async def test_events_are_not_pruned_when_manager_clock_jumps_years_ahead(
    database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("hasys.manager.history.recorder.RETRY_SECONDS", 0)
    cluster, pruned = FakeCluster(), asyncio.Event()
    recorder = make_recorder(database, cluster, clock_offset=10 * 365 * 86400)
    await recorder.on_events(cluster, cluster.add_events(3))  # type: ignore[arg-type]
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
    database: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster: Any = FakeCluster()
    recorder, unblocked, transact = make_recorder(database, cluster), asyncio.Event(), database.transact

    async def hang(work: Any) -> Any:
        await unblocked.wait()
        return await transact(work)

    monkeypatch.setattr(database, "transact", hang)
    monkeypatch.setattr("hasys.manager.history.recorder.WRITE_WAIT_SECONDS", 0.0)
    await recorder.on_events(cluster, cluster.add_events(2))
    await recorder.on_events(cluster, cluster.add_events())
    unblocked.set()
    await recorder.catch_up()
    assert await stored_numbers(database) == [1, 2, 3]
