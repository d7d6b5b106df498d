"""Test what a node does for the groups that it holds while there is no leader."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import anyio
import pytest

from hasys.reconciler.groups.local_stops import LocalStops
from hasys.reconciler.host.local_operations import LocalOperations
from hasys.resources.driver import State
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.timed_stops import STOP_SECONDS, timed_stop
from tests.support.messages import has_message
from tests.support.reconciler.fakes import NODE, AgentHarness, app, group, running_agent

pytestmark = pytest.mark.anyio


class Survivor:
    """An agent without a leader. It also stands for the store, once ``has_leader`` is set."""

    def __init__(self, agent: AgentHarness, directory: Path) -> None:
        self.agent, self.has_leader = agent, False
        self.submitted: list[pb.OperationSpec] = []
        agent.context = replace(agent.context, has_leader=lambda: self.has_leader)
        store: Any = self
        self.stops = LocalStops(directory / "stopped", agent.context, store, lambda: agent.queue.wake("web"))
        self.operations = LocalOperations(directory / "socket", agent.context, agent.groups, self.stops, store, store)

    async def get_group(self, name: str) -> pb.Group:
        return self.agent.cache.groups[name]

    async def create_operation(self, spec: pb.OperationSpec) -> None:
        self.submitted.append(spec)

    async def run(self, kind: str, name: str = "web") -> str:
        """Carry out an operation, and return its error."""
        status = (await self.operations.execute(pb.OperationSpec(type=kind, group=name))).status
        return "" if status.state == "Succeeded" else status.message or status.state

    async def stop_for_a_time(self, *, is_renewal: bool = False) -> None:
        operation = await self.operations.execute(timed_stop("web", "restore", is_renewal=is_renewal))
        assert operation.status.state == "Succeeded", operation

    def take_actions(self) -> list[str]:
        return [line for line in self.agent.take_log() if line.split()[0] in ("start", "stop", "kill", "release")]


@pytest.fixture(autouse=True)
def _no_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Virtual time would race ahead of a thread."""

    async def run_inline(function: Any, *args: Any, **_: Any) -> Any:
        return function(*args)

    monkeypatch.setattr(anyio.to_thread, "run_sync", run_inline)


@asynccontextmanager
async def alone(directory: Path, *, error: str = "", is_paused: bool = False) -> AsyncIterator[Survivor]:
    async with running_agent(directory) as agent:
        survivor, web = Survivor(agent, directory), group()
        web.status.paused = is_paused
        agent.context.tasks.start_soon(survivor.stops.run)
        agent.start_errors = {"site": error} if error else {}
        agent.put(web, app("db"), app("site", after=["db"]))
        agent.permit("web", 1)
        await anyio.sleep(2.5)
        agent.take_log()
        yield survivor


async def test_failed_program_is_retried_with_backoff_until_it_starts(tmp_path: Path) -> None:
    async with alone(tmp_path, error="exit status 1") as survivor:
        await anyio.sleep(200)
        assert survivor.take_actions() == ["start site"] * 6, "after pauses of 3, 6, 12, 24, 48 and 60 seconds"
        survivor.agent.start_errors.clear()
        await anyio.sleep(62)
        assert survivor.agent.running == {"db", "site"}


async def test_paused_group_waits_for_a_retry_which_reports_its_result(tmp_path: Path) -> None:
    async with alone(tmp_path, error="exit status 1", is_paused=True) as survivor:
        await anyio.sleep(100)
        assert survivor.take_actions() == []
        assert await survivor.run("Retry") == "site: exit status 1"
        survivor.agent.start_errors.clear()
        assert await survivor.run("Retry") == ""
        assert survivor.take_actions() == ["start site"] * 2


async def test_observation_says_which_resource_is_degraded(tmp_path: Path) -> None:
    async with alone(tmp_path) as survivor:
        survivor.agent.drivers["db"].set_state(State.RUNNING, "its script has failed", degraded=True)
        objects = survivor.operations.observe().objects
        assert [obj.application.metadata.name for obj in objects if obj.application.status.degraded] == ["db"]


async def test_restart_follows_the_start_order(tmp_path: Path) -> None:
    async with alone(tmp_path) as survivor:
        assert await survivor.run("Restart") == ""
        assert survivor.take_actions() == ["stop site", "stop db", "start db", "start site"]


async def test_stop_keeps_the_right_and_outlasts_a_reboot(tmp_path: Path) -> None:
    async with alone(tmp_path) as survivor:
        assert await survivor.run("Stop") == ""
        assert survivor.take_actions() == ["stop site", "stop db"]
        assert "web" in survivor.agent.guard.plans
    async with alone(tmp_path) as survivor:
        assert not survivor.agent.running
        assert has_message(await survivor.run("Retry"), "local_operation.stopped")
        assert await survivor.run("Start") == ""
        assert survivor.take_actions() == ["start db", "start site"]


@pytest.mark.parametrize("is_paused", [False, True])
async def test_timed_stop_ends_unless_it_is_renewed(tmp_path: Path, is_paused: bool) -> None:
    async with alone(tmp_path, is_paused=is_paused) as survivor:
        await survivor.stop_for_a_time()
        for _ in range(3):
            await anyio.sleep(STOP_SECONDS - 5)
            assert not survivor.agent.running
            assert any(obj.group.status.starts_at for obj in survivor.operations.observe().objects)
            await survivor.stop_for_a_time(is_renewal=True)
        await anyio.sleep(STOP_SECONDS + 5)
        await survivor.stop_for_a_time(is_renewal=True)
        await anyio.sleep(5)
        assert survivor.take_actions() == ["stop site", "stop db", "start db", "start site"]


@pytest.mark.parametrize("operator_is_first", [False, True])
async def test_stop_of_an_operator_outlasts_a_timed_stop(tmp_path: Path, operator_is_first: bool) -> None:
    async with alone(tmp_path) as survivor:
        if operator_is_first:
            await survivor.run("Stop")
        await survivor.stop_for_a_time()
        if not operator_is_first:
            await survivor.run("Stop")
        await anyio.sleep(2 * STOP_SECONDS)
        assert not survivor.agent.running


async def test_timed_stop_keeps_its_limit_with_a_returning_leader_and_ends_with_a_reboot(tmp_path: Path) -> None:
    async with alone(tmp_path) as survivor:
        await survivor.stop_for_a_time()
        survivor.has_leader = True
        await anyio.sleep(1)
        assert [0 < spec.lasts.seconds <= STOP_SECONDS for spec in survivor.submitted] == [True]
    async with alone(tmp_path) as survivor:
        assert survivor.agent.running == {"db", "site"}


async def test_stop_is_handed_over_to_a_returning_leader(tmp_path: Path) -> None:
    async with alone(tmp_path) as survivor:
        await survivor.run("Stop")
        survivor.has_leader = True
        await anyio.sleep(1)
        assert [(spec.type, spec.node) for spec in survivor.submitted] == [(pb.OperationSpec.Stop, NODE)]
        survivor.agent.put(group("", 2, stopped=True))
        await anyio.sleep(5)
        assert not [*(tmp_path / "stopped").iterdir(), *survivor.agent.running]


async def test_old_stop_does_not_affect_a_group_that_has_moved_on(tmp_path: Path) -> None:
    async with alone(tmp_path) as survivor:
        await survivor.run("Stop")
        survivor.agent.put(group("n2", 2))
        survivor.has_leader = True
        await anyio.sleep(5)
        assert not [*survivor.submitted, *survivor.agent.context.local_stops]


async def test_other_operations_and_groups_are_refused(tmp_path: Path) -> None:
    async with alone(tmp_path) as survivor:
        assert has_message(await survivor.run("Stop", "../other"), "local_operation.not_held")
        assert has_message(await survivor.run("Switchover"), "local_operation.needs_majority")
        survivor.has_leader = True
        assert has_message(await survivor.run("Stop"), "local_override.quorum_returned")
        assert survivor.agent.running == {"db", "site"}


async def test_only_the_interruption_of_a_restart_is_marked_as_requested(tmp_path: Path) -> None:
    async with alone(tmp_path) as survivor:
        assert await survivor.run("Restart") == ""
        await anyio.sleep(5)
        survivor.agent.drivers["site"].set_state(State.STARTING, restarts=1)
        await anyio.sleep(5)
        events = (event for report in survivor.agent.store.reports for event in report.events)
        assert [event.requested for event in events if event.reason == "GroupInterrupted"] == [True, False]
