"""Test the restart watchdog, which ensures that no process outlives the lease when a guard fails to come back."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from hasys.guard import guard_restart_watchdog
from hasys.guard.fence_plan_entries import CgroupEntry
from hasys.guard.guard_restart_watchdog import MAX_INTERVAL_SECONDS, RestartWatchdog
from hasys.guard.protocol import Plan
from hasys.guard.state_file import AgentProcess, PersistentState, StoredPlan
from tests.support.guard.fakes import FakeMachine

CGROUP = "/cg/web"
FENCE_BUDGET_SECONDS = 0.1


class FakeNode:
    """A node that runs one program, in virtual time. ``guard_running`` is whether a guard holds the lock."""

    def __init__(self) -> None:
        self.now, self.guard_running, self.lease_end = 100.0, True, 101.0
        self.machine = FakeMachine()
        self.machine.existing.add(CGROUP)
        plan = Plan("web", 1, 1, (CgroupEntry(CGROUP, "app"),))
        self.state = PersistentState({"web": StoredPlan(plan, permitted=True)}, agent=AgentProcess(7, 99, "/cg/agent"))
        self.watchdog = RestartWatchdog(
            lambda: self.state, lambda state: {"web": self.lease_end}, self.lock, self.machine, FENCE_BUDGET_SECONDS,
            lambda: self.now, self.sleep,
        )  # fmt: skip

    @contextmanager
    def lock(self) -> Iterator[bool]:
        yield not self.guard_running

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def run_until(self, until: float) -> None:
        while self.now < until:
            self.sleep(self.watchdog.check())


def test_processes_are_killed_before_lease_ends_when_guard_stays_away() -> None:
    node = FakeNode()
    node.guard_running = False
    node.run_until(100.7)
    assert CGROUP in node.machine.existing
    node.run_until(node.lease_end - FENCE_BUDGET_SECONDS)
    assert CGROUP not in node.machine.existing


def test_nothing_is_killed_while_guard_runs_even_after_lease_ends() -> None:
    node = FakeNode()
    node.run_until(105.0)
    assert CGROUP in node.machine.existing


def test_nothing_is_killed_when_guard_returns_in_time() -> None:
    node = FakeNode()
    node.guard_running = False
    node.run_until(100.5)
    node.guard_running, node.lease_end = True, 101.6
    node.run_until(101.2)
    node.guard_running, node.lease_end = False, 102.3
    node.run_until(102.0)
    assert CGROUP in node.machine.existing


def test_fenced_group_is_not_fenced_again_when_agent_returns() -> None:
    node = FakeNode()
    node.guard_running = False
    node.run_until(102.0)
    node.machine.agent_running = True
    node.run_until(105.0)
    assert node.machine.agents_killed == 1
    assert node.watchdog.check() == MAX_INTERVAL_SECONDS


@pytest.mark.parametrize("ttl", [1, 120, 600])
def test_orphaned_watchdog_outlasts_the_lease(monkeypatch: pytest.MonkeyPatch, ttl: int) -> None:
    node = FakeNode()
    node.guard_running, node.lease_end = False, node.now + ttl
    monkeypatch.setattr(guard_restart_watchdog, "_create_watchdog", lambda config: node.watchdog)
    monkeypatch.setattr(guard_restart_watchdog, "realtime", Mock())
    monkeypatch.setattr(guard_restart_watchdog, "time", Mock(monotonic=lambda: node.now, sleep=node.sleep))
    with Path("/dev/null").open() as closed_input:
        monkeypatch.setattr("sys.stdin", closed_input)
        guard_restart_watchdog.run(Mock())
    assert CGROUP not in node.machine.existing
