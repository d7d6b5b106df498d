"""Tests for when a scheduled drill runs, and on which node."""

import time
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from hasys.features.drills.agent.scheduler import RETRY_SECONDS, DrillScheduler
from hasys.model.errors import Refused
from hasys.reconciler.cluster.store_client import AgentReport
from hasys.v1 import objects_pb2 as pb

pytestmark = pytest.mark.anyio
HOUR = 3600


class SchedulerHarness:
    """The drill scheduler of one node, for a group with a daily drill. n1 is Active, and n3 outranks n2.

    A drill ends with ``drill_error``. If that is ``None``, the drill is refused.
    """

    def __init__(self, node: str) -> None:
        group = pb.Group()
        group.metadata.name, group.metadata.created.seconds = "shop", 0
        for name, priority in (("n1", 3), ("n2", 1), ("n3", 2)):
            group.spec.nodes.add(name=name, priority=priority)
        group.spec.drill.every.FromSeconds(24 * HOUR)
        group.status.phase, group.status.assignment.node = "Running", "n1"
        nodes = {name: pb.Node(status=pb.NodeStatus(state="Ready")) for name in ("n1", "n2", "n3")}
        self.group, self.nodes = group, nodes
        self.cache: Any = SimpleNamespace(synced=True, groups={"shop": group}, nodes=nodes)
        self.reports: list[AgentReport] = []
        self.events: list[tuple[Any, ...]] = []
        self.drill_error: str | None = ""
        self.scheduler = DrillScheduler(
            node, self.cache, self.drill, self.report, lambda *event: self.events.append(event)
        )

    async def drill(self, groups: Sequence[str], limit: float, from_backup: bool) -> pb.DrillReport:
        assert (groups, limit) == (["shop"], 1800)
        if self.drill_error is None:
            raise Refused("another drill runs here")
        return pb.DrillReport(groups=groups, trouble=self.drill_error)

    async def report(self, report: AgentReport) -> Sequence[str]:
        self.reports.append(report)
        return ()

    def is_due(self, hours: float) -> bool:
        return bool(list(self.scheduler.due_groups(hours * HOUR)))


def test_highest_priority_standby_runs_drill() -> None:
    assert [SchedulerHarness(node).is_due(24) for node in ("n1", "n2", "n3")] == [False, False, True]
    lost = SchedulerHarness("n2")
    lost.nodes["n3"].status.state = "Lost"
    assert lost.is_due(24)


def test_interval_counts_from_last_drill() -> None:
    harness = SchedulerHarness("n3")
    assert not harness.is_due(23.9)
    harness.group.status.drill.began.seconds = 30 * HOUR
    assert not harness.is_due(53.9)
    assert harness.is_due(54)


def test_no_drill_is_due_when_group_is_not_running_or_has_no_schedule() -> None:
    harness = SchedulerHarness("n3")
    harness.group.status.phase = "Starting"
    assert not harness.is_due(24)
    harness.group.status.phase = "Running"
    harness.group.spec.ClearField("drill")
    assert not harness.is_due(24)


@pytest.mark.parametrize(("error", "reason"), [("", "DrillPassed"), ("db did not start", "DrillFailed")])
async def test_drill_result_is_reported_and_recorded_as_event(error: str, reason: str) -> None:
    harness = SchedulerHarness("n3")
    harness.drill_error = error
    await harness.scheduler._run_drill(harness.group)
    (report,) = harness.reports
    assert report.drills[0].HasField("began")
    assert harness.events[0][0] == reason


async def test_refused_drill_is_retried_later_and_not_reported() -> None:
    harness = SchedulerHarness("n3")
    harness.drill_error = None
    await harness.scheduler._run_drill(harness.group)
    assert not list(harness.scheduler.due_groups(time.time()))
    assert not harness.reports
    assert list(harness.scheduler.due_groups(time.time() + RETRY_SECONDS + 1))
