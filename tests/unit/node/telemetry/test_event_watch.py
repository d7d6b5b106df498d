"""Test how the telemetry process handles events.

Only new events are counted, and each move is exported once, after its late reports have arrived.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence

import pytest

from hasys.api.schema.failover_timeline import Timeline
from hasys.model.errors import Unavailable
from hasys.node.telemetry.exporter import Exporter
from hasys.node.telemetry.main import TelemetryCollector
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.api.failover_events import event, lost_node_events
from tests.support.telemetry.sample_status import sample_status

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


class FakeCluster:
    """A cluster that has the events ``before`` when the watch starts and produces the events ``after`` later."""

    def __init__(self, before: Sequence[pb.Event], after: Sequence[pb.Event]) -> None:
        self.before, self.after = before, after
        self.reads = 0
        self.down = False
        self.exhausted = asyncio.Event()

    async def status(self, group: str = "", *, timeout: float = 3.0) -> api.StatusResponse:
        self.reads += 1
        if self.down:
            raise Unavailable("nobody")
        return sample_status()

    async def watch(self, kinds: Sequence[str] = (), group: str = "") -> AsyncIterator[api.WatchResponse]:
        yield api.WatchResponse(changes=[*map(added, self.before), api.Change(type=api.WatchResponse.SYNCED)])
        for new_event in self.after:
            yield api.WatchResponse(changes=[added(new_event)])
        self.exhausted.set()
        await asyncio.Event().wait()


def added(new_event: pb.Event) -> api.Change:
    return api.Change(type=api.WatchResponse.ADDED, object=pb.Object(event=new_event))


async def export_events(before: Sequence[pb.Event], after: Sequence[pb.Event]) -> RecordingExporter:
    """Watch a cluster with these events and return the exporter that recorded the results."""
    exporter, cluster = RecordingExporter(), FakeCluster(before, after)
    telemetry = TelemetryCollector(cluster, exporter, settle=0.0)
    task = asyncio.create_task(telemetry.watch_events())
    await cluster.exhausted.wait()
    for _ in range(10):
        await asyncio.sleep(0)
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


class Survivor(FakeCluster):
    """A member without a leader, whose events are committed once ``has_leader`` is set."""

    def __init__(self, uncommitted: Sequence[pb.Event]) -> None:
        super().__init__((), uncommitted)
        self.has_leader = asyncio.Event()

    async def status(self, group: str = "", *, timeout: float = 3.0) -> api.StatusResponse:
        return api.StatusResponse(cluster=api.ClusterView(uncommitted_event=self.after[-1].id))

    async def list(self, kind: str, *, observed: bool) -> api.ListResponse:
        return api.ListResponse(objects=[pb.Object(event=each) for each in self.after])

    async def watch(self, kinds: Sequence[str] = (), group: str = "") -> AsyncIterator[api.WatchResponse]:
        yield api.WatchResponse(changes=[api.Change(type=api.WatchResponse.SYNCED)])
        await self.has_leader.wait()
        yield api.WatchResponse(changes=map(added, self.after))


async def test_failover_without_a_leader_is_exported_at_once_and_not_again() -> None:
    events = sorted(lost_node_events(), key=lambda e: e.time.ToNanoseconds())
    for number, each in enumerate(events):
        each.id = f"id{number}"
        each.ClearField("metadata")
    cluster, exporter = Survivor(events), RecordingExporter()
    telemetry = TelemetryCollector(cluster, exporter, settle=0.0)
    task = asyncio.create_task(telemetry.watch_events())
    await telemetry.refresh_status()
    for _ in range(10):
        await asyncio.sleep(0)
    assert "failover" in [timeline.kind for timeline in exporter.timelines]
    cluster.has_leader.set()
    await task
    assert exporter.counted == [each.reason for each in events]


async def test_status_is_cached_across_scrapes_and_cleared_when_unavailable() -> None:
    cluster, exporter = FakeCluster((), ()), RecordingExporter()
    telemetry = TelemetryCollector(cluster, exporter)
    await asyncio.gather(*(telemetry.refresh_status() for _ in range(5)))
    assert cluster.reads == 1
    assert exporter.status is not None
    cluster.down = True
    fresh = TelemetryCollector(cluster, exporter)
    await fresh.refresh_status()
    assert exporter.status is None
