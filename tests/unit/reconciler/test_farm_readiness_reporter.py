"""Tests for how a farm instance reports to its guard whether it is ready for clients."""

from dataclasses import dataclass, field
from typing import cast
from unittest.mock import Mock

import pytest

from hasys.placement.start_order import StepState
from hasys.reconciler.groups.farm_readiness_reporter import FarmReadiness
from hasys.reconciler.groups.resource_runner import ResourceRunner
from hasys.resources.virtual_ip.farm_driver import FarmInstanceIP
from tests.proofs import proves
from tests.support.reconciler.recording_guard import RecordingGuard

pytestmark = [proves("E1"), pytest.mark.anyio]


@dataclass
class FakeRunner:
    """The part of a resource runner on which readiness depends."""

    progress: StepState = StepState.UP
    adopted: bool = False
    stopping: bool = False
    driver: object = field(default_factory=lambda: Mock(spec=FarmInstanceIP))

    @property
    def is_up(self) -> bool:
        return self.progress is StepState.UP


async def readiness_updates(*states: FakeRunner, group: str = "web@n1") -> list[tuple[int, bool]]:
    """Reconcile an instance with one resource once per given state, and return the updates that the guard received."""
    guard = RecordingGuard()
    readiness = FarmReadiness(group, guard)
    for runner in states:
        await readiness.report_readiness(3, [cast("ResourceRunner", runner)])
    return guard.updates


async def test_instance_is_ready_while_all_is_up_and_each_change_is_sent_once() -> None:
    up, failed = FakeRunner(), FakeRunner(StepState.FAILED)
    assert await readiness_updates(FakeRunner(StepState.BUSY), up, up, failed, failed, up) == [
        (3, False),
        (3, True),
        (3, False),
        (3, True),
    ]
    assert await readiness_updates(up, FakeRunner(stopping=True)) == [(3, True), (3, False)]
    assert await readiness_updates(up, group="web") == []


async def test_instance_without_a_virtual_ip_reports_nothing() -> None:
    """The guard would refuse the report, because it has no buckets to open."""
    assert await readiness_updates(FakeRunner(StepState.BUSY, driver=None), FakeRunner(driver=None)) == []
    assert await readiness_updates(FakeRunner(driver=None), FakeRunner()) == [(3, True)]


async def test_new_agent_reports_nothing_until_adopted_resources_settle() -> None:
    adopted = FakeRunner(StepState.WAITING, adopted=True)
    assert await readiness_updates(adopted, FakeRunner(StepState.BUSY, adopted=True), FakeRunner(adopted=True)) == [
        (3, True)
    ]
    assert await readiness_updates(adopted, FakeRunner(StepState.FAILED, adopted=True)) == [(3, False)]
    assert await readiness_updates(FakeRunner(StepState.WAITING)) == [(3, False)], "it was not there"
