"""Tests for how an agent runs drills: cleanup after a previous agent, interruptions and timeouts."""

from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import anyio
import pytest

from hasys.features.drills.agent.coordinator import Drill, DrillCoordinator
from hasys.model.drill_options import DrillInconclusive
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.resources.application.cgroup import Cgroup
from hasys.resources.deadline import DiskProbe
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english

pytestmark = pytest.mark.anyio


async def test_drill_waits_until_leftovers_of_previous_agent_are_removed(tmp_path, monkeypatch):
    drills, done, removed = (
        DrillCoordinator("n1", Cgroup(tmp_path), ObjectCache(), None, None, tmp_path, tmp_path),
        [],
        anyio.Event(),
    )

    async def clean():
        await removed.wait()
        done.append("cleaned")

    def spawn(action, *_):
        done.append(action)
        raise OSError("enough")

    monkeypatch.setattr(drills, "clean_up", clean)
    monkeypatch.setattr(drills, "_spawn", spawn)
    monkeypatch.setattr(drills, "_prepare", lambda groups: Drill(groups, (), {}, pb.DrillReport()))
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(drills.start)
        tasks.start_soon(expect_inconclusive, drills, "enough")
        await anyio.wait_all_tasks_blocked()
        removed.set()
    assert done == ["cleaned", "play", "cleaned"]


async def expect_inconclusive(drills, reason, limit=60.0):
    with pytest.raises(DrillInconclusive, match=reason):
        await drills.run(["shop"], limit)


@pytest.fixture
def coordinator(tmp_path, monkeypatch):
    """Return a coordinator that is ready for a drill, and whose child processes the test replaces."""
    drills = DrillCoordinator("n1", Cgroup(tmp_path), ObjectCache(), None, None, tmp_path, tmp_path)
    drills._ready.set()
    monkeypatch.setattr(drills, "_prepare", lambda groups: Drill(groups, (), {}, pb.DrillReport(groups=groups)))
    return drills


@pytest.mark.parametrize("request_delivered", [True, False])
async def test_drill_is_inconclusive_when_its_processes_are_killed(coordinator, monkeypatch, request_delivered):
    """The processes die either before or after they receive their instructions."""

    async def send(data):
        if not request_delivered:
            raise anyio.BrokenResourceError

    async def no_output():
        for line in ():
            yield line

    @asynccontextmanager
    async def spawn(action, *_):
        yield SimpleNamespace(stdin=SimpleNamespace(send=send), stdout=no_output())

    monkeypatch.setattr(coordinator, "_spawn", spawn)
    await expect_inconclusive(coordinator, english("agent.drill_killed", node="n1"))


async def test_timeout_is_inconclusive_during_clone_but_failure_during_steps(coordinator, monkeypatch):
    async def execute(drill, restored):
        if begins:
            drill.report.began.GetCurrentTime()
        await anyio.sleep_forever()

    monkeypatch.setattr(coordinator, "_execute", execute)
    begins = False
    await expect_inconclusive(coordinator, english("agent.drill_clone_timeout", seconds="0.01"), 0.01)
    begins = True
    assert (await coordinator.run(["shop"], 0.01)).trouble == english("agent.drill_timeout", seconds="0.01")


@pytest.mark.parametrize("data", [{"restored_groups": [pb.Group()]}, {"restored": [pb.PostgreSQL()]}])
@pytest.mark.parametrize(("limit", "works", "ends_at"), [(1800, 2000, 3800), (1800, 0, 1800), (1900, 2000, 1900)])
async def test_timeout_counts_from_the_last_progress_of_a_restore(
    coordinator, monkeypatch, data, limit, works, ends_at
):
    async def probe(*_):
        return "working" * (anyio.current_time() - began < works + 1)

    began = anyio.current_time()
    coordinator._cache.groups[""] = pb.Group()
    coordinator._open_replica = AsyncMock(return_value=Mock(drill_restorer=Mock(create_probe=lambda: probe)))
    monkeypatch.setattr(DiskProbe, "__call__", probe)
    monkeypatch.setattr(coordinator, "_restore_snapshots", lambda _: anyio.sleep_forever())
    monkeypatch.setattr("hasys.features.drills.agent.coordinator.restore_backup", lambda *_: anyio.sleep_forever())
    report = await coordinator._run_with_timeout(Drill(["shop"], (), {}, pb.DrillReport(), **data), limit)
    assert report.trouble == english("agent.drill_timeout", seconds=str(limit))
    assert (round(anyio.current_time() - began), coordinator.progress > 0) == (ends_at, ends_at > limit)


async def test_clone_cleanup_is_retried_after_it_is_killed(coordinator, monkeypatch):
    statuses = [-9, 0]

    @asynccontextmanager
    async def spawn(action, leftovers, *_):
        async def wait():
            return statuses.pop(0)

        yield SimpleNamespace(wait=wait)

    monkeypatch.setattr(coordinator, "_spawn", spawn)
    coordinator._clone_list.write_text('["/srv"]')
    await coordinator.clean_up()
    assert statuses == []
    assert not coordinator._clone_list.exists()
