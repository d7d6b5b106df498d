"""Test how an agent stops its running and frozen groups when the node shuts down without a majority."""

from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from hasys.model.errors import Refused
from hasys.reconciler.groups import frozen_stop
from hasys.reconciler.groups.local_shutdown import LAPSE_SECONDS, STOP_FROZEN_AFTER_SECONDS, LocalShutdown
from hasys.util.waiting import Attempts
from tests.support.messages import has_message
from tests.support.reconciler.fakes import AgentHarness, FakeGuard, app, group, running_agent, vip

pytestmark = pytest.mark.anyio


class FreezingGuard(FakeGuard):
    def __init__(self, agent: AgentHarness) -> None:
        super().__init__(agent.log)
        self.frozen_at: float | None = None
        self.is_old = self.is_thawed = False
        self.cause, self._wake = "", agent.queue.wake

    def groups_with_fence_plans(self) -> frozenset[str]:
        return frozenset(self.plans)

    def is_frozen(self, group: str) -> bool:
        return self.frozen_at is not None

    def get_frozen_seconds(self, group: str) -> float:
        return anyio.current_time() - self.frozen_at

    def is_thawed_to_stop(self, group: str) -> bool:
        return self.is_thawed

    async def thaw_to_stop(self, group: str, script_cgroup: str) -> None:
        if self.is_old:
            raise Refused("unknown request")
        self.is_thawed = True

    async def end_frozen(self, group: str, cause: str) -> None:
        self.cause, self.frozen_at, self.released_epochs[group] = cause, None, self.plans[group].epoch
        self._wake(group)


class Node:
    def __init__(self, agent: AgentHarness) -> None:
        self.agent = agent
        self.guard = agent.guard = FreezingGuard(agent)
        agent.context = replace(
            agent.context, guard=self.guard, has_leader=lambda: False, is_shutting_down=lambda: self.shutdown.has_begun
        )
        self.shutdown = LocalShutdown(agent.context, agent.groups, SimpleNamespace(common_stop=None, arbiter=None))
        agent.queue._reconcile = self._reconcile

    async def _reconcile(self, name: str) -> float | None:
        return await (self.shutdown.reconcile if self.shutdown.handles(name) else self.agent.reconcile)(name)

    def freeze(self) -> None:
        self.agent.groups.clear()  # A freeze replaces the agent.
        self.guard.frozen_at = anyio.current_time()
        self.agent.queue.wake("web")

    async def shut_down(self) -> str:
        async for _ in Attempts(600, 0.5):
            if (state := self.shutdown.begin_or_poll().state) != "Running":
                break
        return state

    def take_actions(self) -> list[str]:
        return [line for line in self.agent.take_log() if line.split()[0] in ("start", "stop", "kill", "release")]


@pytest.fixture(autouse=True)
def _no_kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run_inline(function: Any, *args: Any, **_: Any) -> Any:
        return function(*args)

    monkeypatch.setattr(anyio.to_thread, "run_sync", run_inline)
    monkeypatch.setattr(frozen_stop, "find_bypass", lambda *_: "")
    monkeypatch.setattr(frozen_stop, "Firewall", lambda _: ExitStack())


@asynccontextmanager
async def serving(directory: Path) -> AsyncIterator[Node]:
    async with running_agent(directory) as agent:
        node = Node(agent)
        agent.put(group(), app("db"), vip(after=["db"]), app("site", after=["ip"]))
        agent.permit("web", 1)
        await anyio.sleep(5)
        assert agent.running == {"db", "site"}
        agent.take_log()
        yield node


@pytest.mark.parametrize("is_new_agent", [False, True])
async def test_held_group_stops_in_order_and_keeps_its_right(tmp_path: Path, is_new_agent: bool) -> None:
    async with serving(tmp_path) as node:
        if is_new_agent:
            node.agent.groups.clear()
        assert await node.shut_down() == "Succeeded"
        assert node.take_actions() == ["stop site", "stop db"]
        assert node.guard.plans["web"].entries == ()
        assert not node.agent.context.local_stops, "the group must start after the boot"


@pytest.mark.parametrize("is_frozen", [False, True])
async def test_program_that_hangs_is_killed_and_the_next_still_stops(tmp_path: Path, is_frozen: bool) -> None:
    async with serving(tmp_path) as node:
        node.agent.needs_kill.add("site")
        if is_frozen:
            node.freeze()
        assert await node.shut_down() == "Succeeded"
        assert node.take_actions()[:2] == ["kill site", "stop db"]
        assert has_message(node.guard.cause, "frozen_stop.timed_out") == is_frozen


async def test_group_starts_again_if_the_agent_outlives_the_shutdown(tmp_path: Path) -> None:
    async with serving(tmp_path) as node:
        for _ in range(2):
            assert await node.shut_down() == "Succeeded"
            await anyio.sleep(2 * LAPSE_SECONDS)
            assert node.take_actions() == ["stop site", "stop db", "start db", "start site"]


async def test_resource_that_cannot_be_killed_does_not_block_the_shutdown(tmp_path: Path) -> None:
    async with serving(tmp_path) as node:
        node.agent.unstoppable.add("site")
        assert await node.shut_down() == "Failed"


async def test_frozen_programs_stop_in_order(tmp_path: Path) -> None:
    async with serving(tmp_path) as node:
        node.freeze()
        assert await node.shut_down() == "Succeeded"
        assert node.take_actions()[:2] == ["stop site", "stop db"]
        assert has_message(node.guard.cause, "frozen_stop.done")


async def test_frozen_programs_stop_before_the_time_limit_without_a_shutdown(tmp_path: Path) -> None:
    async with serving(tmp_path) as node:
        node.freeze()
        await anyio.sleep(STOP_FROZEN_AFTER_SECONDS - 1)
        assert not node.guard.is_thawed
        await anyio.sleep(5)
        assert node.take_actions()[:2] == ["stop site", "stop db"]


async def test_programs_that_could_bypass_the_filter_stay_frozen_until_the_fence(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(frozen_stop, "find_bypass", lambda *_: "a tap")
    async with serving(tmp_path) as node:
        node.freeze()
        assert await node.shut_down() == "Succeeded"
        assert not node.guard.is_thawed
        assert has_message(node.guard.cause, "frozen_stop.killed", cause="a tap")


async def test_old_guard_does_not_delay_the_shutdown(tmp_path: Path) -> None:
    async with serving(tmp_path) as node:
        node.guard.is_old = True
        node.freeze()
        with anyio.fail_after(2):
            await node.shut_down()
        assert node.take_actions() == []


async def test_thawed_programs_are_killed_when_the_guard_dies(tmp_path: Path) -> None:
    async with serving(tmp_path) as node:
        node.freeze()
        node.shutdown.begin_or_poll()
        await anyio.sleep(0.5)
        node.guard.is_connected = False
        node.agent.queue.wake("web")
        await anyio.sleep(0.1)
        assert sorted(node.take_actions()) == ["kill db", "kill site"]


async def test_leader_learns_that_a_frozen_group_is_stopping(tmp_path: Path) -> None:
    async with serving(tmp_path) as node:
        node.freeze()
        assert await node.shut_down() == "Succeeded"
        reported = [item for report in node.agent.store.reports for item in report.statuses.items()]
        assert {ref.name for ref, status in reported if status.state == "Stopping"} == {"db", "ip", "site"}
