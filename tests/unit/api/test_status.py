"""Test the Status service: delta streams, shared snapshots, and yielding to other tasks in large clusters."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from random import Random

import pytest

from hasys.api.client.caller_certificate_identity import ADMIN, Caller
from hasys.api.client.status_delta_merger import StatusMerger
from hasys.api.server.call_context import CallContext
from hasys.api.server.status_deltas import StatusDiffer, StatusSnapshot
from hasys.api.server.status_service import SLICE_SECONDS, StatusService
from hasys.api.server.stream_limits import StreamLimiter
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2

pytestmark = pytest.mark.anyio
GROUP_COUNT = 10
DEMO = api_pb2.ClusterView(name="demo")


def slow_source(response: api_pb2.StatusResponse, group: str) -> Iterator[None]:
    """Add ten groups to the response, using up a whole time slice for each."""
    for number in range(GROUP_COUNT):
        until = time.monotonic() + SLICE_SECONDS
        while time.monotonic() < until:
            pass
        response.groups.add(name=f"g{number}")
        yield


async def test_building_large_status_yields_to_other_tasks() -> None:
    heartbeats = 0

    async def heartbeat() -> None:
        nonlocal heartbeats
        while True:
            heartbeats += 1
            await asyncio.sleep(0)

    heartbeat_task = asyncio.create_task(heartbeat())
    service = StatusService(ClusterStateMachine(), slow_source, StreamLimiter())
    stream = service.watch_local(api_pb2.StatusRequest())
    response = await anext(stream)
    assert [g.name for g in response.groups] == [f"g{number}" for number in range(GROUP_COUNT)]
    assert heartbeats >= GROUP_COUNT
    heartbeat_task.cancel()


class FakeStatusSource:
    """A status source whose content the test controls."""

    def __init__(self) -> None:
        self.status = api_pb2.StatusResponse()
        self.status.cluster.name = "demo"
        self.samples = 0

    def __call__(self, response: api_pb2.StatusResponse, group: str) -> Iterator[None]:
        self.samples += 1
        response.CopyFrom(self.status)
        yield


def open_watches(
    source: FakeStatusSource, count: int = 1, **request: object
) -> tuple[StatusService, list[AsyncIterator[api_pb2.StatusResponse]]]:
    """Create a service and return it with ``count`` watch streams, each opened with the given request."""
    service = StatusService(ClusterStateMachine(), source, StreamLimiter())
    status_request = api_pb2.StatusRequest(**request)  # type: ignore[arg-type]
    return service, [service.watch(status_request, CallContext(Caller(ADMIN, "bob"), None)) for _ in range(count)]


async def test_delta_watch_sends_full_status_then_differences() -> None:
    source = FakeStatusSource()
    source.status.nodes.add(name="n1", state="Ready")
    source.status.nodes.add(name="n2", state="Ready")
    source.status.groups.add(name="web", phase="Running")
    source.status.groups.add(name="db", phase="Running")
    service, (stream,) = open_watches(source, changes_only=True)
    first = await anext(stream)
    assert (first.changes, len(first.nodes), len(first.groups)) == (False, 2, 2)

    source.status.groups[0].phase = "Failed"
    del source.status.groups[1], source.status.nodes[1]
    service.notify_change()
    delta = await anext(stream)
    assert [(group.name, group.phase) for group in delta.groups] == [("web", "Failed")]
    assert (delta.changes, list(delta.nodes), list(delta.gone_groups), list(delta.gone_nodes)) == (
        True,
        [],
        ["db"],
        ["n2"],
    )

    service.notify_change()
    heartbeat = await anext(stream)
    assert (heartbeat.cluster.name, list(heartbeat.groups), list(heartbeat.gone_groups)) == ("demo", [], [])


async def test_volatile_fields_do_not_count_as_node_change() -> None:
    source = FakeStatusSource()
    node = source.status.nodes.add(name="n1", state="Ready")
    node.lease.remaining.nanos = node.guard.lag.nanos = 5
    node.figures.cpu = 3
    service, (plain,) = open_watches(source, changes_only=True)
    with_metrics = service.watch(
        api_pb2.StatusRequest(changes_only=True, figures=True), CallContext(Caller(ADMIN, "eve"), None)
    )
    assert not (await anext(plain)).nodes[0].HasField("figures")
    assert (await anext(with_metrics)).figures["n1"].cpu == 3
    node.lease.remaining.nanos, node.figures.cpu = 7, 4
    service.notify_change()
    assert not (await anext(plain)).nodes
    delta = await anext(with_metrics)
    assert (list(delta.nodes), delta.figures["n1"].cpu) == ([], 4)


@pytest.mark.parametrize("changes_only", [False, True])
async def test_watch_accepts_several_groups_including_unknown_ones(changes_only: bool) -> None:
    source = FakeStatusSource()
    for name in ("a", "b", "c"):
        source.status.groups.add(name=name)
    _, (stream,) = open_watches(source, groups=["a", "c", "x"], changes_only=changes_only)
    response = await anext(stream)
    assert [group.name for group in response.groups] == ["a", "c"]
    assert list(response.gone_groups) == (["x"] if changes_only else [])


@pytest.mark.parametrize("named", [["web@n2"], ["web", "web@n2"]])
async def test_farm_instance_can_be_watched_by_name(named: list[str]) -> None:
    def source(response: api_pb2.StatusResponse, group: str) -> Iterator[None]:
        response.groups.add(name=group or "web")
        yield

    service = StatusService(ClusterStateMachine(), source, StreamLimiter())
    bob = CallContext(Caller(ADMIN, "bob"), None)
    request = api_pb2.StatusRequest(groups=named)
    response = await anext(service.watch(request, bob))
    assert [group.name for group in response.groups] == named
    assert [group.name for group in (await service.get(request, bob)).groups] == named


async def test_watchers_share_one_snapshot() -> None:
    source = FakeStatusSource()
    service, streams = open_watches(source, count=5)
    for _ in range(3):
        before = source.samples
        await asyncio.gather(*(anext(stream) for stream in streams))
        assert source.samples == before + 1
        service.notify_change()


def test_client_merge_of_deltas_equals_server_status() -> None:
    """Groups appear, change and disappear at random, and each stream skips some snapshots."""
    random = Random(1)
    snapshot, streams = (
        StatusSnapshot(),
        [(StatusDiffer(api_pb2.StatusRequest(figures=True)), StatusMerger()) for _ in range(3)],
    )
    groups: dict[str, str] = {}
    for _ in range(200):
        response = api_pb2.StatusResponse(cluster=DEMO, resource_version=random.randrange(99))
        for name in random.sample("abcdef", random.randrange(3)):
            if groups.pop(name, None) is None or random.random() < 0.5:
                groups[name] = random.choice(["Running", "Failed"])
        for name, phase in sorted(groups.items()):
            response.groups.add(name=name, phase=phase)
            response.nodes.add(name=name, state=phase).figures.cpu = random.randrange(3)
        for differ, merger in streams:
            if random.random() < 0.7:
                snapshot.update(response)
                assert merger.merge(differ.next_response(snapshot)) == response


def test_merger_accepts_full_responses_from_older_server() -> None:
    merger = StatusMerger()
    for names in (["a", "b"], ["b"]):
        response = api_pb2.StatusResponse(cluster=DEMO, groups=[api_pb2.GroupView(name=name) for name in names])
        assert merger.merge(response) == response
