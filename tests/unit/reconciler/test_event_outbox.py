"""Test that each event of a node is committed once, with its time, however long there is no leader."""

import errno
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import anyio
import pytest

from hasys.api.client.caller_certificate_identity import NODE as NODE_ROLE
from hasys.api.client.caller_certificate_identity import Caller
from hasys.api.server.agent_reports import plan_report_mutations
from hasys.reconciler.cluster import event_outbox
from hasys.reconciler.cluster.batched_report_sender import Reporter
from hasys.reconciler.cluster.store_client import AgentReport
from hasys.store.state_machine import ClusterStateMachine
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from hasys.v1 import store_pb2
from tests.support.reconciler.fakes import NODE, VIP_REF, FakeStoreClient

pytestmark = pytest.mark.anyio

FOREVER = 10**9
TODAY, YEAR = 1_800_000_000, 365 * 86_400


@pytest.fixture(autouse=True)
def _no_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Virtual time would race ahead of a thread."""

    async def run_inline(function: Any, *args: Any, **_: Any) -> Any:
        return function(*args)

    monkeypatch.setattr(anyio.to_thread, "run_sync", run_inline)


@asynccontextmanager
async def agent(
    store: Any, directory: Path, wall_clock: Callable[[], float] = lambda: 1000 + anyio.current_time()
) -> AsyncIterator[Reporter]:
    """Run a reporter, and end it without notice, as a power failure does."""
    async with anyio.create_task_group() as tasks:
        reporter = Reporter(store, NODE, wall_clock, directory / "events")
        tasks.start_soon(reporter.run)
        tasks.start_soon(reporter.keep_events)
        yield reporter
        tasks.cancel_scope.cancel()


def without_leader() -> FakeStoreClient:
    store = FakeStoreClient()
    store.failures_left = FOREVER
    return store


async def test_events_that_a_leader_commits_never_reach_the_disk(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(event_outbox, "write", write := Mock())
    async with agent(store := FakeStoreClient(), tmp_path) as reporter:
        for _ in range(50):
            reporter.record_event("ResourceStarted", VIP_REF, 1, "")
            await anyio.sleep(0.1)
        await anyio.sleep(5)
    assert (len(store.events()), write.called) == (50, False)


async def test_events_outlast_the_agent_with_their_ids_and_times(tmp_path: Path) -> None:
    async with agent(store := without_leader(), tmp_path) as reporter:
        reporter.record_event("ResourceFailed", VIP_REF, 1, "gone")
        await anyio.sleep(2)
        (observed,) = reporter.outbox.list_events()
    async with agent(store, tmp_path) as reporter:
        reporter.record_event("ResourceStarted", VIP_REF, 1, "")
        await anyio.sleep(100)
        store.failures_left = 0
        await anyio.sleep(10)
    first, second = (event for report in store.reports for event in report.events)
    assert (first, second.reason, second.age.seconds >= 100) == (observed, "ResourceStarted", True)
    assert event_outbox.read(tmp_path / "events") == []


async def test_delivery_waits_for_a_full_disk_or_a_leader(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(event_outbox, "write", Mock(side_effect=OSError(errno.ENOSPC, "full")))
    report = AgentReport(events=(pb.Event(reason="GuardFenced"),))
    async with agent(store := without_leader(), tmp_path) as reporter:
        with anyio.move_on_after(60) as scope:
            await reporter.deliver(report)
        assert (scope.cancelled_caught, len(reporter.outbox)) == (True, 1)
        store.failures_left = 0
        await reporter.deliver(report)
    assert store.events() == ["GuardFenced"]


async def test_concurrent_flushes_send_an_event_once(tmp_path: Path) -> None:
    async with agent(store := FakeStoreClient(), tmp_path) as reporter, anyio.create_task_group() as tasks:
        reporter.record_event("ResourceStarted", VIP_REF, 1, "")
        tasks.start_soon(reporter.flush)
        tasks.start_soon(reporter.flush)
    assert store.events() == ["ResourceStarted"]


def test_leader_commits_a_repeated_event_once_and_keeps_its_subject() -> None:
    machine, event = (
        ClusterStateMachine(),
        pb.Event(id="a", reason="NodeLost", regarding={"kind": "Node", "name": "n2"}),
    )
    event.time.FromSeconds(1000)
    for index in (1, 2):
        _, mutations = plan_report_mutations(
            api.ReportRequest(node="n1", events=[event]), Caller(NODE_ROLE, "n1"), machine
        )
        machine.apply(index, store_pb2.Command(mutations=mutations).SerializeToString())
    assert [(o.event.id, o.event.node, o.event.time.seconds) for o in machine.list("Event")] == [("a", "n2", 1000)]


@pytest.mark.parametrize("error", [-8 * YEAR, 3 * YEAR])
async def test_events_get_their_true_date_when_the_clock_is_set(tmp_path: Path, error: int) -> None:
    """A server with a dead clock battery starts its groups before NTP has set the clock."""
    began = anyio.current_time()
    async with agent(without_leader(), tmp_path, lambda: TODAY + error + anyio.current_time() - began) as reporter:
        reporter.record_event("ResourceStarted", VIP_REF, 1, "")
        await anyio.sleep(30)
        error = 0
        assert [event.time.seconds for event in reporter.outbox.list_events()] == [pytest.approx(TODAY, abs=1)]
        await anyio.sleep(5)
    (saved,) = event_outbox.read(tmp_path / "events")
    assert saved.time.seconds == pytest.approx(TODAY, abs=1)


async def test_events_keep_their_time_when_a_paused_machine_resumes(tmp_path: Path) -> None:
    """Its monotonic clock has stood still, so its wall clock seems to have been set."""
    began, pause = anyio.current_time(), 0
    async with agent(without_leader(), tmp_path, lambda: TODAY + pause + anyio.current_time() - began) as reporter:
        reporter.record_event("ResourceStarted", VIP_REF, 1, "")
        pause = 3600
        assert [event.time.seconds for event in reporter.outbox.list_events()] == [pytest.approx(TODAY, abs=1)]
