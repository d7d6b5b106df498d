"""Test how the telemetry process handles events.

Only new events are counted, and each move is exported once, after its late reports have arrived.
"""

import asyncio
from collections.abc import Sequence
from unittest.mock import AsyncMock

import pytest

from hasys.api.schema.failover_timeline import Timeline
from hasys.api.server import local_observer
from hasys.model.errors import Unavailable
from hasys.node.telemetry.exporter import Exporter
from hasys.node.telemetry.main import SETTLE_SECONDS, TelemetryCollector
from hasys.observation.reader import NodeObservation
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.api.failover_events import event, lost_node_events
from tests.support.asyncio_backend import anyio_backend  # noqa: F401
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.store.controller_harness import config

pytestmark = pytest.mark.anyio


class RecordingExporter(Exporter):
    """An exporter that records the events, moves and reconciles that it is given."""

    def __init__(self) -> None:
        self.status = None
        self.counted: list[str] = []
        self.timelines: list[Timeline] = []
        self.reconciles: list[list[str]] = []

    def count_event(self, event: pb.Event) -> None:
        self.counted.append(event.reason)

    def record_move(self, timeline: Timeline) -> None:
        self.timelines.append(timeline)

    def record_reconcile(self, steps: Sequence[pb.Event]) -> None:
        self.reconciles.append([step.reason for step in steps])


async def export_events(before: Sequence[pb.Event], after: Sequence[pb.Event]) -> RecordingExporter:
    """Watch a cluster that has the events ``before`` and later gets the events ``after``. Return the exporter."""
    exporter, store = RecordingExporter(), SimulatedCluster(is_idle=True)
    store.put(*before)
    task = asyncio.create_task(TelemetryCollector(store.client, exporter).watch_events())
    await asyncio.sleep(1)
    store.put(*after)
    await asyncio.sleep(2 * SETTLE_SECONDS)
    task.cancel()
    await asyncio.wait([task])
    return exporter


async def test_move_that_ends_during_watch_is_exported_once_with_earlier_events() -> None:
    events = sorted(lost_node_events(), key=lambda e: e.time.ToNanoseconds())
    first = next(i for i, e in enumerate(events) if e.reason == "FailoverStarted")
    exporter = await export_events(events[: first + 1], events[first + 1 :])
    assert [(timeline.group, timeline.epoch, timeline.kind) for timeline in exporter.timelines] == [
        ("web", 2, "failover")
    ]
    assert exporter.counted == [e.reason for e in events[first + 1 :]]


async def test_move_that_ended_before_watch_is_not_exported() -> None:
    exporter = await export_events(lost_node_events(), [event("GroupRunning", 50.0)])
    assert exporter.timelines == []


async def test_steps_after_move_form_one_reconcile_and_steps_of_move_form_none() -> None:
    later = [
        event("ResourceRestarted", 90.0, resource="web-app"),
        event("ResourceStarted", 91.0, resource="web-app", elapsed=1),
    ]
    exporter = await export_events(lost_node_events(), later)
    assert exporter.reconciles == [["ResourceRestarted", "ResourceStarted"]]
    events = sorted(lost_node_events(), key=lambda e: e.time.ToNanoseconds())
    first = next(i for i, e in enumerate(events) if e.reason == "FailoverStarted")
    exporter = await export_events(events[:first], [e for e in events[first:] if e.reason != "ResourceRestarted"])
    assert (len(exporter.timelines), exporter.reconciles) == (1, [])


async def test_steps_on_different_nodes_and_plain_stop_are_separate_reconciles() -> None:
    earlier = [event("GroupAssigned", 0.0, 1, node="n1"), event("GroupUnassigned", 1.0, 1, node="n1")]
    stopped = event("ResourceStopped", 1.2, 1, node="n1", resource="web-ip", elapsed=0.1)
    foreign = event("ForeignAddressRemoved", 1.3, 1, node="n2", resource="web-ip")
    exporter = await export_events(earlier, [stopped, foreign])
    assert exporter.reconciles == [["ResourceStopped"], ["ForeignAddressRemoved"]]


def lose_leader(store: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, uncommitted: Sequence[pb.Event]) -> None:
    """Make the store that of a member without a leader, whose agent holds these events."""
    observation = NodeObservation("n1", agent=store_pb2.Observation(events=uncommitted))
    monkeypatch.setattr(local_observer, "observe", AsyncMock(return_value=observation))
    observer = local_observer.LocalObserver(config())
    store.resources.find_observer = lambda: observer
    store.status_service._add_local_groups = observer.add_to_status
    store.engine.elect(None)


async def test_failover_without_a_leader_is_exported_at_once_and_not_again(monkeypatch: pytest.MonkeyPatch) -> None:
    events = sorted(lost_node_events(), key=lambda e: e.time.ToNanoseconds())
    for number, each in enumerate(events):
        each.id = f"id{number}"
        each.ClearField("metadata")
    store, exporter = SimulatedCluster(is_idle=True), RecordingExporter()
    telemetry = TelemetryCollector(store.client, exporter)
    task = asyncio.create_task(telemetry.watch_events())
    await asyncio.sleep(1)
    lose_leader(store, monkeypatch, events)
    await telemetry.refresh_status()
    await asyncio.sleep(2 * SETTLE_SECONDS)
    assert "failover" in [timeline.kind for timeline in exporter.timelines]
    exported = list(exporter.timelines)
    store.engine.elect("w")
    store.put(*events)
    await asyncio.sleep(2 * SETTLE_SECONDS)
    task.cancel()
    assert (exporter.counted, exporter.timelines) == ([each.reason for each in events], exported)


async def test_status_is_cached_across_scrapes_and_cleared_when_unavailable() -> None:
    store, exporter = SimulatedCluster(is_idle=True), RecordingExporter()
    telemetry = TelemetryCollector(store.client, exporter)
    await asyncio.gather(*(telemetry.refresh_status() for _ in range(5)))
    assert store.requests == [api.StatusRequest()]
    assert exporter.status is not None
    store.fail_requests(Unavailable("nobody"))
    fresh = TelemetryCollector(store.client, exporter)
    await fresh.refresh_status()
    assert exporter.status is None
