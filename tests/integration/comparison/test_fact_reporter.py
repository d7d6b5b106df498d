"""Test what an agent sends to the leader for the comparison of nodes."""

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import anyio
import pytest

from hasys.api.schema import differences
from hasys.api.server import difference_updates
from hasys.comparison.collector import Collector
from hasys.comparison.machine import MAX_TEXT_BYTES, Machine
from hasys.model.cluster_level import BASE_LEVEL
from hasys.model.errors import Unavailable
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache, WatchBatch
from hasys.reconciler.monitoring.fact_reporter import CPU_SHARE, FactReporter
from hasys.reconciler.monitoring.incomplete_checks import IncompleteChecks
from hasys.util.worker import Worker
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.messages import english
from tests.support.store.builders import group, vip

pytestmark = pytest.mark.anyio

UNIT = pb.Object(
    systemd_unit=pb.SystemdUnit(
        metadata=pb.Metadata(name="server", group="web"), spec=pb.SystemdUnitSpec(unit="app.service")
    )
)
CLUSTER = pb.Object(cluster={"metadata": {"name": "office"}, "status": {"level": BASE_LEVEL}})


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


_workers: list[Worker[Collector]] = []


@pytest.fixture(autouse=True)
def close_workers() -> Iterator[None]:
    yield
    while _workers:
        _workers.pop().close()


class Leader:
    """Records the facts that it receives, and gives prepared responses."""

    def __init__(self, *responses: api.GroupKeys) -> None:
        self.responses = list(responses)
        self.calls = 0
        self.events: list[tuple[str, str]] = []
        self.reports: list[api.GroupFacts] = []

    async def exchange(self, request: api.ExchangeFactsRequest) -> api.ExchangeFactsResponse:
        self.calls += 1
        self.reports += [report for report in request.groups if not report.unchanged]
        groups = [self.responses.pop(0)] if request.groups and self.responses else []
        return api.ExchangeFactsResponse(groups=groups, digest_key=b"key")


def make_reporter(root: Path, leader: Leader, *objects: pb.Object, node: str = "n1") -> FactReporter:
    cache = ObjectCache()
    cache.apply(WatchBatch([(obj, False) for obj in objects], synced=True))
    _workers.append(worker := Worker(partial(Collector, Machine(str(root)), ())))
    checks = IncompleteChecks(lambda reason, cause: leader.events.append((reason, cause)))
    return FactReporter(node, cache, worker, leader.exchange, "groups", checks)


@asynccontextmanager
async def running(reporter: FactReporter) -> AsyncIterator[None]:
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(reporter.run)
        yield
        tasks.cancel_scope.cancel()


def write_unit(root: Path, nice: int) -> None:
    (root / "etc/systemd/system").mkdir(parents=True, exist_ok=True)
    (root / "etc/systemd/system/app.service").write_text(f"[Service]\nNice={nice}\n")


def make_next_call_expensive(monkeypatch: pytest.MonkeyPatch) -> None:
    worker = _workers[-1]

    async def run(*arguments: Any) -> Any:
        monkeypatch.undo()
        worker.cpu_seconds += 100
        return await worker.run(*arguments)

    monkeypatch.setattr(worker, "run", run)


@pytest.mark.parametrize("objects", [(group(), vip()), (group("web", "n1"), UNIT), (group("web", "n2", "n3"), UNIT)])
async def test_nothing_is_sent_if_there_is_nothing_to_compare(tmp_path: Path, objects: tuple[pb.Object, ...]) -> None:
    leader = Leader()
    await make_reporter(tmp_path, leader, *objects).report()
    assert leader.calls == 0


async def test_facts_are_sent_again_only_after_a_change(tmp_path: Path) -> None:
    leader = Leader()
    reporter = make_reporter(tmp_path, leader, group(), UNIT)
    await reporter.report()
    await reporter.report()
    (tmp_path / "etc/systemd/system").mkdir(parents=True)
    (tmp_path / "etc/systemd/system/app.service").write_text("[Service]\nNice=1\n")
    await reporter.report()
    assert [report.facts["unit:app.service"].attributes.get("type") for report in leader.reports] == [None, "loaded"]


async def test_text_beyond_the_limit_is_reported_until_it_is_gone(tmp_path: Path) -> None:
    leader = Leader()
    reporter = make_reporter(tmp_path, leader, group(), UNIT)
    (unit := tmp_path / "etc/systemd/system/app.service").parent.mkdir(parents=True)
    for size in (MAX_TEXT_BYTES, MAX_TEXT_BYTES + 1, 0):
        unit.write_text("[Service]\n" + "#" * size)
        await reporter.report()
    assert leader.events == [
        ("CheckIncomplete", english("comparison.truncated", limit=1, names="/etc/systemd/system/app.service")),
        ("ProblemResolved", "CheckIncomplete"),
    ]


async def test_collection_that_fails_with_an_error_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    leader = Leader()
    reporter = make_reporter(tmp_path, leader, CLUSTER, group(), UNIT)
    monkeypatch.setattr(reporter, "report", AsyncMock(side_effect=ValueError("a line of a secret file")))
    async with running(reporter):
        assert [await reporter.report_now(True), await reporter.report_now(True)] == [False, False]
    assert leader.events == [("CheckIncomplete", english("comparison.stopped", cause="ValueError"))]


async def test_keys_of_other_nodes_are_examined_but_not_claimed(tmp_path: Path) -> None:
    leader = Leader(api.GroupKeys(group="web", keys=["file:/etc/a.conf"], keys_version="v"))
    await make_reporter(tmp_path, leader, group(), UNIT).report()
    last = leader.reports[-1]
    assert ("file:/etc/a.conf" in last.facts, "file:/etc/a.conf" in last.discovered, last.keys_version) == (
        True,
        False,
        "v",
    )


async def test_versions_that_the_data_needs_are_reported_with_their_packages(tmp_path: Path) -> None:
    (tmp_path / "var/lib/dpkg").mkdir(parents=True)
    (tmp_path / "var/lib/dpkg/status").write_text("Package: ledger\nStatus: install ok installed\nVersion: 2\n")
    leader = Leader()
    reporter = make_reporter(tmp_path, leader, group(), UNIT)
    for minimum in "12":
        reporter.describe_data = AsyncMock(return_value={"ledger": {"minimum": minimum}})
        await reporter.report()
        assert leader.reports[-1].facts["package:ledger"].attributes == {"version": "2", "minimum": minimum}
        assert dict(leader.reports[-1].discovered)["package:ledger"] is False


async def test_new_leader_gets_the_facts_at_once(tmp_path: Path) -> None:
    leader = Leader(api.GroupKeys(group="web", resend=True))
    await make_reporter(tmp_path, leader, group(), UNIT).report()
    assert len(leader.reports) == 2


@pytest.mark.parametrize(("owner", "skipped", "count"), [("db", [], 1), ("db", ["db.service"], 0), ("web", [], 0)])
async def test_linked_unit_is_breaking_until_merged_or_skipped(
    tmp_path: Path, owner: str, skipped: list[str], count: int
) -> None:
    web, reports = group("web", "n1", "n2"), {}
    web.group.metadata.labels["linked-units"], web.group.status.assignment.node = "db.service", "n1"
    web.group.spec.local_units.extend(skipped)
    database = pb.Object(systemd_unit={"metadata": {"name": "db", "group": owner}, "spec": {"unit": "db.service"}})
    for node in ("n1", "n2"):
        leader = Leader()
        await make_reporter(tmp_path, leader, CLUSTER, web, group("db", "n1", "n2"), UNIT, database, node=node).report()
        reports[node] = next(report for report in leader.reports if report.group == "web")
    difference_updates.update_differences(web.group, reports)
    messages = [item.message for item in differences.evaluate(web.group) if item.needs_attention]
    assert ["'hasys protect --group web --merge db'" in message for message in messages] == [True] * count


@pytest.mark.parametrize(("was_idle", "is_noticed"), [(False, True), (True, False)])
async def test_only_idle_work_can_delay_a_collection_by_more_than_a_minute(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, was_idle: bool, is_noticed: bool
) -> None:
    leader = Leader()
    reporter = make_reporter(tmp_path, leader, group(), UNIT)
    await reporter.report()
    reporter._cpu_credit = 0.0
    if not was_idle:
        write_unit(tmp_path, 1)
    make_next_call_expensive(monkeypatch)
    await reporter.report()
    reporter._cpu_credit += 60 * CPU_SHARE
    count = len(leader.reports)
    write_unit(tmp_path, 10)
    await reporter.report()
    assert len(leader.reports) == count + is_noticed


async def test_request_reports_a_change_without_cpu_credit_and_costs_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = Leader()
    reporter = make_reporter(tmp_path, leader, CLUSTER, group(), UNIT)
    await reporter.report()
    reporter._cpu_credit = -1.0
    write_unit(tmp_path, 1)
    make_next_call_expensive(monkeypatch)
    async with running(reporter):
        assert await reporter.report_now(True)
    assert leader.reports[-1].facts["unit:app.service"].attributes["type"] == "loaded"
    assert reporter._cpu_credit >= -1.0


async def test_request_fetches_and_examines_the_keys_of_other_nodes(tmp_path: Path) -> None:
    leader = Leader()
    reporter = make_reporter(tmp_path, leader, CLUSTER, group(), UNIT)
    await reporter.report()
    leader.responses += [api.GroupKeys(group="web", keys=[f"file:/etc/{name}"], keys_version=name) for name in "ab"]
    async with running(reporter):
        assert await reporter.report_now(False)
    assert "file:/etc/b" in leader.reports[-1].facts


async def test_request_is_answered_if_there_is_no_leader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    leader = Leader()
    monkeypatch.setattr(leader, "exchange", AsyncMock(side_effect=Unavailable("no leader")))
    reporter = make_reporter(tmp_path, leader, CLUSTER, group(), UNIT)
    async with running(reporter):
        assert not await reporter.report_now(True)
