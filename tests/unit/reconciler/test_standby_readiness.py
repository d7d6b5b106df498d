"""Tests that the agent checks in advance whether its node could run the groups that run elsewhere (A30)."""

from collections.abc import Collection, Mapping

import anyio
import anyio.lowlevel
import pytest

from hasys.api.schema import kinds
from hasys.api.schema.kinds import Resource
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.monitoring.standby_readiness import FULL_CHECK_SECONDS, RECHECK_SECONDS, StandbyReadiness
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.reconciler.fakes import NODE, app, group

pytestmark = [pytest.mark.anyio, proves("A30")]


class ReadinessHarness:
    """A Standby node of the group ``web``, whose preflight check returns ``problem``."""

    def __init__(self, problem: str, holder: str = "n2") -> None:
        self.problem = problem
        self.check_times: list[float] = []
        self.reports: list[Mapping[str, str]] = []
        self.cache = ObjectCache()
        self.apply(group(holder), app())
        self.readiness = StandbyReadiness(NODE, self.cache, self._check, self._report)

    def apply(self, *stored: pb.Group | Resource) -> None:
        self.cache.apply(WatchBatch([(kinds.wrap(obj), False) for obj in stored], synced=True))

    async def _check(self, resources: Mapping[str, Resource], points: Collection[str]) -> str:
        self.check_times.append(anyio.current_time())
        if self.problem == "a bug":
            raise ValueError(self.problem)
        await anyio.lowlevel.checkpoint()
        return self.problem

    async def _report(self) -> None:
        await anyio.lowlevel.checkpoint()
        self.reports.append(self.readiness.problems)

    async def run(self, seconds: float) -> None:
        self.readiness.schedule_check()
        with anyio.move_on_after(seconds):
            await self.readiness.run()


async def test_a30_problem_is_reported_once_and_rechecked_until_fixed() -> None:
    harness = ReadinessHarness("app: it is not installed")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(harness.run, 4 * RECHECK_SECONDS)
        await anyio.sleep(2.5 * RECHECK_SECONDS)
        assert harness.reports == [{"web": "app: it is not installed"}]
        assert len(harness.check_times) == 3
        harness.problem = ""
    assert harness.reports[1:] == [{}]
    assert len(harness.check_times) == 4


async def test_a30_manifest_change_triggers_prompt_check() -> None:
    harness = ReadinessHarness("")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(harness.run, FULL_CHECK_SECONDS / 2)
        await anyio.sleep(1)
        harness.apply(app("other"))
        harness.readiness.schedule_check()
    assert [round(at - harness.check_times[0]) for at in harness.check_times] == [0, 1]


async def test_a30_group_that_left_a_faulty_node_is_checked_promptly() -> None:
    harness = ReadinessHarness("ip: no BGP session", holder=NODE)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(harness.run, 2)
        await anyio.sleep(1)
        harness.apply(group("n2"))
        harness.readiness.schedule_check(has_fault=True)
    assert harness.reports == [{"web": "ip: no BGP session"}]


async def test_a30_active_node_reports_nothing_and_check_bug_does_not_crash_agent() -> None:
    for harness in (ReadinessHarness("app: it is not installed", holder=NODE), ReadinessHarness("a bug")):
        await harness.run(3 * RECHECK_SECONDS)
        assert harness.reports == []


async def test_check_that_waits_for_a_disk_does_not_put_off_the_next() -> None:
    harness = ReadinessHarness("")

    async def hang_once(resources: Mapping[str, Resource], points: Collection[str]) -> str:
        if harness.check_times:
            return "no path"
        harness.check_times.append(anyio.current_time())
        await anyio.sleep(45)
        return ""

    harness.readiness._preflight = hang_once
    await harness.run(45 + FULL_CHECK_SECONDS)
    assert harness.reports == [{"web": "no path"}]
