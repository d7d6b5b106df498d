"""Test the events that one of two nodes records while there is no leader."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from hasys.guard.client import OverrideReport
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.cluster.lone_history import LoneHistory
from hasys.util.group_state_files import GroupState
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import FakeStoreClient

pytestmark = pytest.mark.anyio

TAKEOVER = OverrideReport(1, 1000.0, "web", 2, True, "policy gateway")


class Survivor:
    """The agent of n1, whose peer n2 was the Active. It also stands for the guard and the store."""

    def __init__(self, *, is_pair: bool = True) -> None:
        self.has_leader, self.silence, self.is_cut_off, self.peer_state, self.by_policy = (
            False,
            6.0,
            False,
            "Lost",
            True,
        )
        self.tiebreaker, self.leaderless_seconds = "gateway", 6
        self.cache, store = ObjectCache("n1"), FakeStoreClient()
        nodes = [pb.Object(node={"metadata": {"name": name}, "status": {"state": "Ready"}}) for name in ("n1", "n2")]
        group = pb.Object(group={"metadata": {"name": "web"}, "status": {"assignment": {"node": "n2", "epoch": 1}}})
        self.cache.apply(WatchBatch([(obj, False) for obj in (*nodes, group)], synced=True))
        guard: Any = self
        self.reporter = Reporter(store, "n1")
        self.history = LoneHistory("n1", self.cache, guard, self.reporter, self.fetch_cluster, lambda: is_pair, {})

    def plan_of(self, group: str) -> SimpleNamespace:
        return SimpleNamespace(epoch=2)

    def override_of(self, group: str) -> SimpleNamespace:
        return SimpleNamespace(epoch=2, by_policy=self.by_policy)

    async def fetch_status(self) -> dict[str, Any]:
        return {"silence": self.silence, "cut_off": self.is_cut_off, self.tiebreaker: {}}

    async def fetch_cluster(self) -> api.StatusResponse:
        cluster = api.ClusterView(quorum=self.has_leader, member="" if self.has_leader else "n1")
        cluster.silent.seconds = self.leaderless_seconds
        return api.StatusResponse(cluster=cluster, nodes=[{"name": "n2", "state": self.peer_state}])

    def list_events(self) -> list[tuple[str, str]]:
        return [(event.reason, event.node) for event in self.reporter.outbox.list_events()]

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self.history.run)
            await anyio.sleep(30)
            yield
            await anyio.sleep(30)
            tasks.cancel_scope.cancel()


@pytest.mark.parametrize("leader_knows", [False, True])
async def test_loss_of_the_peer_is_recorded_once_and_ended_once(leader_knows: bool) -> None:
    node = Survivor()
    async with node.running():
        assert node.list_events() == [("NodeLost", "n2")]
    node.history = LoneHistory("n1", node.cache, node, node.reporter, node.fetch_cluster, lambda: True, {})
    async with node.running():
        assert node.list_events() == [("NodeLost", "n2")]
        await node.reporter.flush()
        node.has_leader = True
        if leader_knows:
            node.cache.nodes["n2"].status.state = "Lost"
        node.history.schedule_send()
        await anyio.sleep(30)
        node.peer_state = "Ready"
    assert node.list_events() == ([] if leader_knows else [("NodeReady", "n2")])


@pytest.mark.parametrize("case", ["witness", "unplugged", "peer is heard", "store restarts"])
async def test_no_loss_is_recorded_in_doubt(case: str) -> None:
    node = Survivor(is_pair=case != "witness")
    node.is_cut_off, node.silence = case == "unplugged", 0.5 if case == "peer is heard" else 6.0
    node.peer_state = "NotReady" if case == "store restarts" else "Lost"
    async with node.running():
        pass
    assert node.list_events() == []


async def test_unplugged_peer_is_lost_although_it_writes_to_the_arbiter() -> None:
    node = Survivor()
    node.tiebreaker, node.silence, node.leaderless_seconds = "arbiter", 0.5, 1
    async with node.running():
        assert node.list_events() == []
        node.leaderless_seconds = 6
    assert [(event.reason, event.duration.seconds) for event in node.reporter.outbox.list_events()] == [("NodeLost", 6)]


async def test_orderly_shutdown_of_the_peer_is_no_loss() -> None:
    node = Survivor()
    node.cache.nodes["n2"].status.shutdown_boot_id = "boot"
    async with node.running():
        node.has_leader, node.peer_state = True, "Ready"
        node.history.schedule_send()
    assert node.list_events() == [("NodeStopped", "n2")]


async def test_takeover_is_a_failover_and_its_repetition_after_a_reboot_is_a_restart() -> None:
    node = Survivor()
    first = await node.history.describe_takeover(TAKEOVER, "first")
    assert (first.reason, first.epoch, first.duration.seconds) == ("FailoverStarted", 2, 6)
    first.id = "first"
    node.reporter.queue_event(first)
    assert (await node.history.describe_takeover(TAKEOVER, "first")).reason == "FailoverStarted"
    second = await node.history.describe_takeover(TAKEOVER, "second")
    assert second.reason == "RestartOnNode"
    assert TAKEOVER.cause in first.message
    assert TAKEOVER.cause not in second.message
    node.by_policy = False
    assert await node.history.describe_takeover(TAKEOVER, "forced") is None


@pytest.mark.parametrize(
    ("source", "target", "reason"), [("n2", "n1", "FailoverStarted"), ("n1", "n2", "RestartOnNode")]
)
async def test_takeover_during_a_switchover_is_a_failover_only_for_its_target(source, target, reason) -> None:
    node = Survivor()
    node.cache.groups["web"].status.assignment.MergeFrom(pb.Assignment(node=target, previous_node=source))
    assert (await node.history.describe_takeover(TAKEOVER, "first")).reason == reason


async def test_states_are_recorded_without_a_leader_and_a_failure_is_always_ended() -> None:
    node = Survivor()
    for has_leader, state in [
        (False, GroupState.SERVING), (False, GroupState.SERVING), (False, GroupState.FAILED),
        (True, GroupState.SERVING), (True, GroupState.FAILED), (True, GroupState.SERVING),
    ]:  # fmt: skip
        node.has_leader = has_leader
        node.history.on_state("web", state, failure="app: exit status 1")
    assert [reason for reason, _ in node.list_events()] == ["GroupRunning", "GroupFailed", "GroupRunning"]


@pytest.mark.parametrize(("phase", "epoch", "count"), [("Starting", 2, 1), ("Running", 2, 0), ("Stopping", 3, 0)])
async def test_start_is_recorded_if_the_leader_has_gone_before_it_did(phase: str, epoch: int, count: int) -> None:
    node = Survivor()
    node.has_leader, status = True, node.cache.groups["web"].status
    async with node.running():
        node.history.on_state("web", GroupState.SERVING)
        assert node.list_events() == []
        node.has_leader, status.phase, status.assignment.epoch = False, phase, epoch
        node.history.schedule_send()
    assert node.list_events().count(("GroupRunning", "n1")) == count
