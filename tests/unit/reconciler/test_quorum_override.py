"""Tests for the agent under a quorum override: what it runs, its disk cache, and the handback to the leader."""

from collections.abc import Sequence
from pathlib import Path

import anyio
import pytest

from hasys.api.schema import kinds
from hasys.guard.client import FenceReport, OverrideReport, OverrideStarted
from hasys.guard.fence_plan_entries import AddressEntry
from hasys.guard.protocol import Plan
from hasys.reconciler.cluster import persistent_object_cache as reconciler_disk_cache
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.cluster.persistent_object_cache import DiskCache
from hasys.reconciler.cluster.store_client import AgentReport, merge_initial_listing
from hasys.reconciler.groups.desired_role import DesiredRole, compute_desired_state
from hasys.reconciler.guard.report_forwarder import GuardReporter
from hasys.reconciler.state_sender_base import RETRY_SECONDS
from hasys.resources.virtual_ip.addresses import AssignedAddress
from tests.support.messages import english
from tests.support.reconciler.fakes import NODE, AgentHarness, FakeDriver, app, group, running_agent, vip

pytestmark = pytest.mark.anyio


async def settle(seconds: float = 0.05) -> None:
    """Let virtual time pass."""
    await anyio.sleep(seconds)


async def start_override(agent: AgentHarness) -> None:
    """Assign ``web`` to n2 at epoch 1, then run it on this node under a quorum override with epoch 2."""
    agent.put(group("n2", 1), vip(), app(after=["ip"]))
    await settle()
    agent.take_log()
    agent.guard.overrides["web"] = OverrideStarted("web", 2)
    agent.permit("web", 2)
    await settle(3)


async def test_overridden_group_runs_although_assigned_to_another_node(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_override(agent)
        assert agent.running == {"app"}
        assert agent.assigned_addresses == ["10.0.0.9"]
        assert "plan web@2 v1: app ip" in [line.replace("ip app", "app ip") for line in agent.log]


async def test_only_overridden_group_is_started_from_stale_cache(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.cache.stale = True
        agent.put(group(), vip(), app())
        agent.permit("web", 1)
        await settle(5)
        assert agent.log == ["gate 10.0.0.9"]
        agent.guard.overrides["web"] = OverrideStarted("web", 2)
        agent.permit("web", 2)
        await settle(3)
        assert agent.running == {"app"}


async def test_group_last_held_by_this_node_is_started_from_stale_cache(tmp_path: Path) -> None:
    """The cluster has two nodes and no third voter. The guard has the ownership token, and no store responds."""
    async with running_agent(tmp_path) as agent:
        agent.cache.stale = True
        agent.guard.tokens.add("web")
        agent.put(group("n2", 1), vip(), app())
        await settle(3)
        assert agent.log == ["gate 10.0.0.9"], "as last known it was another node's"
        agent.put(group(), vip(), app())
        agent.permit("web", 1)
        await settle(5)
        assert agent.running == {"app"}


async def test_leader_epoch_replaces_override_without_restart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FakeDriver, "can_take_over", lambda self, earlier: True)
    async with running_agent(tmp_path) as agent:
        await start_override(agent)
        agent.take_log()
        agent.put(group(NODE, 3, previous_node="n2", previous_epoch=1, revoked=True))
        await settle()
        agent.guard.overrides.clear()
        agent.permit("web", 3)
        await settle(5)
        assert not [line for line in agent.log if line.startswith(("stop", "kill", "start", "del", "release"))]
        assert [line for line in agent.log if line.startswith("plan web@3")]
        assert agent.running == {"app"}
        assert agent.store.events().count("GroupPermitted") == 1


async def test_new_agent_adopts_resources_of_override_that_leader_just_took_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(FakeDriver, "can_take_over", lambda self, earlier: True)
    async with running_agent(tmp_path) as agent:
        agent.guard.overrides["web"] = OverrideStarted("web", 2)
        agent.guard.plans["web"] = Plan("web", 2, 1, (AddressEntry("eth0", "10.0.0.9", "ip"),))
        agent.addresses.assigned.add(AssignedAddress("eth0", "10.0.0.9", 24))
        agent.running.add("app")
        agent.epochs["app"] = 2
        agent.permit("web", 3)
        agent.put(group(NODE, 3, previous_node="n2", previous_epoch=1, revoked=True), vip(), app(after=["ip"]))
        await settle(5)
        assert not [line for line in agent.log if line.startswith(("stop", "kill", "start", "remove", "release"))], (
            agent.log
        )
        assert agent.epochs["app"] == 3
        assert agent.running == {"app"}
        assert "ResourceStarted" not in agent.store.events()


async def test_ended_override_is_stopped_gracefully_and_released(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        await start_override(agent)
        agent.guard.overrides["web"] = OverrideStarted("web", 2, leaving=True)
        agent.queue.wake("web")
        await settle(3)
        assert agent.log[-1] == "release web@2"
        assert "stop app" in agent.log
        assert (agent.running, agent.assigned_addresses) == (set(), [])


def test_override_applies_until_leader_assigns_group_here_at_later_epoch() -> None:
    override = OverrideStarted("web", 5)
    assert (
        compute_desired_state(group("n2", 9), NODE, override).role,
        compute_desired_state(group("n2", 9), NODE, override).epoch,
    ) == (DesiredRole.HOLD, 5)
    assert compute_desired_state(group(NODE, 5), NODE, override).epoch == 5
    assert compute_desired_state(group(NODE, 6), NODE, override).epoch == 6
    assert (
        compute_desired_state(group("n2", 9), NODE, OverrideStarted("web", 5, leaving=True)).role is DesiredRole.LEAVE
    )


async def test_disk_cache_round_trips(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        agent.put(group(), vip(), app())
        disk_cache = DiskCache(tmp_path / "data" / "last-known", agent.cache)
        (tmp_path / "data").mkdir()
        (tmp_path / "data" / "last-known").write_bytes(disk_cache._serialize())
    batch = reconciler_disk_cache.read(tmp_path / "data" / "last-known")
    assert batch is not None
    restored = ObjectCache()
    assert restored.apply(batch) == {"web"}
    assert restored.synced
    assert (restored.groups, restored.resources("web")) == (agent.cache.groups, agent.cache.resources("web"))


async def test_initial_listing_replaces_cached_objects_in_one_batch() -> None:
    """The agent empties its cache before the first batch. If that batch were partial, the rest would be lost."""
    first, second, later = ([(kinds.wrap(obj), False)] for obj in (app(), group(), vip()))

    async def watch():
        for batch in (WatchBatch(first), WatchBatch(second, synced=True), WatchBatch(later)):
            yield batch

    received = [batch async for batch in merge_initial_listing(watch())]
    assert received == [WatchBatch(first + second, synced=True), WatchBatch(later)]


@pytest.mark.parametrize("content", [None, b"\xff\xff\xff"])
async def test_missing_or_corrupt_disk_cache_reads_as_none(tmp_path: Path, content: bytes | None) -> None:
    if content is not None:
        (tmp_path / "last-known").write_bytes(content)
    assert reconciler_disk_cache.read(tmp_path / "last-known") is None


class FakeReportSource:
    """A guard with one override report and one fence report."""

    has_unreported = True

    def __init__(self) -> None:
        self.acked_override = self.acked_note = 0

    async def fetch_override_reports(self) -> Sequence[OverrideReport]:
        return (OverrideReport(7, 1_700_000_000.5, "web", 5, True, "by root on n1: fire"),)

    async def ack_override_reports(self, serial: int) -> None:
        self.acked_override, self.has_unreported = serial, False

    async def fetch_notes(self) -> Sequence[FenceReport]:
        return (FenceReport(9, 1_700_000_001.5, "NodeWentDown", "web (epoch 5)", 5, "it lost power"),)

    async def ack_notes(self, serial: int) -> None:
        self.acked_note = serial


async def test_guard_report_is_acknowledged_only_after_store_accepts_it(tmp_path: Path) -> None:
    async with running_agent(tmp_path) as agent:
        source = FakeReportSource()
        reporter = GuardReporter(source, agent.store.report, NODE)
        agent.context.tasks.start_soon(reporter.run)
        agent.store.failures_left = 2
        reporter.schedule_send()
        await settle(RETRY_SECONDS * 1.5)
        assert source.acked_override == 0
        await settle(RETRY_SECONDS)
        assert source.acked_override == 7
        (report,) = agent.store.reports
        assert isinstance(report, AgentReport)
        event, note = report.events
        assert (event.reason, event.epoch, event.time.seconds) == ("OathSworn", 5, 1_700_000_000)
        assert "fire" in event.message
        assert (note.reason, note.type, note.message) == (
            "NodeWentDown",
            "Warning",
            english("event.NodeWentDown", node=NODE, cause="it lost power"),
        )
        assert (note.regarding.kind, note.regarding.name, note.epoch) == ("Node", NODE, 5)
        assert source.acked_note == 9
