"""Tests for which observed statuses and events reach the store, in virtual time."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
import pytest

from hasys.model.errors import Refused
from hasys.reconciler.cluster.batched_report_sender import (
    DEBOUNCE_SECONDS,
    MIN_RETRY_SECONDS,
    RATE_LIMIT_EVENTS,
    Reporter,
)
from hasys.reconciler.cluster.event_outbox import KEPT_FIRST_EVENTS, MAX_EVENTS
from hasys.reconciler.cluster.store_client import AgentReport
from hasys.v1 import objects_pb2 as pb
from tests.support.reconciler.fakes import NODE, VIP_REF, FakeStoreClient

pytestmark = pytest.mark.anyio

EMPTY_STATUS = pb.ResourceStatus()


def status(state: str, epoch: int = 1, message: str = "") -> pb.ResourceStatus:
    return pb.ResourceStatus(node=NODE, epoch=epoch, state=state, message=message)


@asynccontextmanager
async def running_reporter(store: FakeStoreClient) -> AsyncIterator[Reporter]:
    async with anyio.create_task_group() as tasks:
        reporter = Reporter(store, NODE, wall_clock=anyio.current_time)
        tasks.start_soon(reporter.run)
        yield reporter
        await anyio.sleep(60)
        tasks.cancel_scope.cancel()


async def test_burst_of_changes_is_one_report_of_last_status() -> None:
    store = FakeStoreClient()
    async with running_reporter(store) as reporter:
        for state in ("Stopped", "Starting", "Running"):
            reporter.queue_status_if_changed(VIP_REF, status(state), EMPTY_STATUS)
    assert store.reported_states("ip") == ["Running"]


async def test_status_already_in_store_is_not_sent() -> None:
    store = FakeStoreClient()
    async with running_reporter(store) as reporter:
        reporter.queue_status_if_changed(VIP_REF, status("Running"), status("Running"))
    assert store.reports == []


async def test_forced_resend_reports_unchanged_status() -> None:
    store = FakeStoreClient()
    async with running_reporter(store) as reporter:
        reporter.force_resend(VIP_REF)
        reporter.queue_status_if_changed(VIP_REF, status("Running"), status("Running"))
    assert store.reported_states("ip") == ["Running"]


async def test_report_is_retried_until_accepted() -> None:
    store = FakeStoreClient()
    store.failures_left = 5
    async with running_reporter(store) as reporter:
        reporter.queue_status_if_changed(VIP_REF, status("Running"), EMPTY_STATUS)
        reporter.record_event("ResourceStarted", VIP_REF, 1, "")
    assert store.reported_states("ip") == ["Running"]
    assert store.events() == ["ResourceStarted"]


async def test_change_during_pending_report_is_sent() -> None:
    store = FakeStoreClient()
    store.failures_left = 1
    async with running_reporter(store) as reporter:
        reporter.queue_status_if_changed(VIP_REF, status("Starting"), EMPTY_STATUS)
        await anyio.sleep(0.05)
        reporter.queue_status_if_changed(VIP_REF, status("Running"), EMPTY_STATUS)
    assert store.reported_states("ip") == ["Running"]


async def test_refused_report_is_not_retried() -> None:
    class RefusingStoreClient(FakeStoreClient):
        async def report(self, report: AgentReport) -> tuple[str, ...]:
            self.reports.append(report)
            raise Refused("no")

    store = RefusingStoreClient()
    async with running_reporter(store) as reporter:
        reporter.queue_status_if_changed(VIP_REF, status("Running"), EMPTY_STATUS)
    assert len(store.reports) == 1


async def test_state_timestamp_is_kept_when_only_message_changes() -> None:
    store = FakeStoreClient()
    async with running_reporter(store) as reporter:
        reporter.queue_status_if_changed(VIP_REF, status("Starting"), EMPTY_STATUS)
        await anyio.sleep(5)
        reporter.queue_status_if_changed(VIP_REF, status("Starting", message="waiting"), EMPTY_STATUS)
    first, second = (r.statuses[VIP_REF] for r in store.reports)
    assert first.since == second.since


async def test_event_queue_is_bounded_while_store_is_unreachable() -> None:
    store = FakeStoreClient()
    store.failures_left = 3
    async with running_reporter(store) as reporter:
        for n in range(MAX_EVENTS + 10):
            reporter.record_event("ResourceRestarted", VIP_REF, n, "gone")
    epochs = [e.epoch for r in store.reports for e in r.events]
    assert epochs == [*range(KEPT_FIRST_EVENTS), *range(KEPT_FIRST_EVENTS + 10, MAX_EVENTS + 10)]


async def test_repeated_drift_repairs_are_rate_limited() -> None:
    store = FakeStoreClient()
    async with running_reporter(store) as reporter:
        for _ in range(240):
            reporter.record_event("DriftRepaired", VIP_REF, 1, "its IPVS rules were changed externally")
            await anyio.sleep(5)
        reporter.record_event("ResourceStarted", VIP_REF, 1, "")
    assert store.events() == ["DriftRepaired"] * 2 * RATE_LIMIT_EVENTS + ["ResourceStarted"]


async def test_event_age_is_updated_at_each_attempt() -> None:
    store = FakeStoreClient()
    store.failures_left = 3
    async with running_reporter(store) as reporter:
        started_at = anyio.current_time()
        reporter.record_event("ResourceStarted", VIP_REF, 1, "", took=0.25)
    ((event,),) = [report.events for report in store.reports]
    waited = DEBOUNCE_SECONDS + MIN_RETRY_SECONDS * (1 + 2 + 4)
    assert anyio.current_time() - started_at == pytest.approx(60), "the clock is virtual"
    assert event.age.ToTimedelta().total_seconds() == pytest.approx(waited, abs=1e-3)
    assert event.duration.ToTimedelta().total_seconds() == 0.25
