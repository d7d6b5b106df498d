"""Tests for the agent's persistent connection to the guard, in virtual time."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import anyio
import pytest

from hasys.guard.client import (
    FenceReportAvailable,
    GuardEvent,
    GuardSnapshot,
    GuardUnavailable,
    LeaseValidityChanged,
    Permitted,
    Revoked,
)
from hasys.guard.protocol import AckOverrideReports, Plan, ReportNetworkFaults, ReportServing
from hasys.model.errors import TimedOut
from hasys.reconciler.guard.connection import RECONNECT_SECONDS, GuardConnection

pytestmark = pytest.mark.anyio

PLAN = Plan("web", 3, 7, ())


class FakeGuardClient:
    """One connection to the guard. The test controls its responses, and ends it by closing ``event_sender``."""

    def __init__(self, snapshot: GuardSnapshot) -> None:
        self.snapshot = snapshot
        self.permits = True
        self.hello_allowed = anyio.Event()
        self.hello_allowed.set()
        self.received_networks: list[object] = []
        self.timeouts_left = 0
        self.received_serving: list[ReportServing] = []
        self.event_sender, self.events = anyio.create_memory_object_stream[GuardEvent](10)

    async def hello(self, pid: int, cgroup: str, networks: object = None) -> GuardSnapshot:
        self.received_networks.append(networks)
        await self.hello_allowed.wait()
        return self.snapshot

    async def submit(self, request: object) -> None:
        if isinstance(request, AckOverrideReports):
            await self.event_sender.send(FenceReportAvailable())  # A new report arrives just before the response.
            await anyio.sleep(0.001)
            return
        if isinstance(request, ReportServing):
            self.received_serving.append(request)
            return
        assert isinstance(request, ReportNetworkFaults)
        if self.timeouts_left:
            self.timeouts_left -= 1
            raise TimedOut("guard: no answer")
        self.received_networks.append(request.networks)

    async def status(self) -> dict[str, Any]:
        return {"reports": [], "notes": []}

    async def plan(self, plan: Plan) -> bool:
        return self.permits

    async def is_permitted(self, group: str, epoch: int) -> bool:
        return self.permits

    async def release(self, group: str, epoch: int) -> None:
        return


class FakeConnector:
    """A source of connections. Each attempt takes the next client, and ``None`` refuses the connection."""

    def __init__(self, *clients: FakeGuardClient | None) -> None:
        self.clients = list(clients)
        self.attempts = 0

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[Any]:
        self.attempts += 1
        client = self.clients.pop(0) if self.clients else None
        if client is None:
            raise GuardUnavailable("guard: connection refused")
        with client.event_sender, client.events:
            yield client


def guard_snapshot(**overrides: Any) -> GuardSnapshot:
    fields: dict[str, Any] = {"plans": (), "permitted": (), "released": ()} | overrides
    return GuardSnapshot("demo-n1", True, 1, 900, **fields)


@asynccontextmanager
async def running_connection(connector: FakeConnector) -> AsyncIterator[tuple[GuardConnection, list[str | None]]]:
    woken: list[str | None] = []
    connection = GuardConnection(connector.connect, 1, "/cg", woken.append)
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(connection.run)
        await anyio.sleep(0.001)
        yield connection, woken
        tasks.cancel_scope.cancel()


async def test_guard_state_is_available_after_hello() -> None:
    client = FakeGuardClient(guard_snapshot(plans=(PLAN,), permitted=(("web", 3),), released=(("db", 2),)))
    async with running_connection(FakeConnector(client)) as (connection, woken):
        assert connection.is_connected
        assert connection.session == 1
        assert connection.plan_of("web") == PLAN
        assert connection.is_permitted("web", 3)
        assert not connection.is_permitted("web", 4)
        assert connection.released_epoch("db") == 2
        assert woken == [None]


async def test_connection_is_retried_forever_and_requests_fail_without_guard() -> None:
    connector = FakeConnector()
    async with running_connection(connector) as (connection, _):
        await anyio.sleep(10 * RECONNECT_SECONDS)
        assert connector.attempts >= 10
        assert not connection.is_connected
        with pytest.raises(GuardUnavailable, match="is 'hasys guard run' running"):
            await connection.send_plan(PLAN)


async def test_lost_connection_drops_all_permits_until_next_hello() -> None:
    first = FakeGuardClient(guard_snapshot(permitted=(("web", 3),)))
    second = FakeGuardClient(guard_snapshot(permitted=(("web", 3),)))
    async with running_connection(FakeConnector(first, None, second)) as (connection, _):
        first.event_sender.close()
        await anyio.sleep(0.001)
        assert not connection.is_permitted("web", 3)
        await anyio.sleep(3 * RECONNECT_SECONDS)
        assert connection.session == 2
        assert connection.is_permitted("web", 3)


async def test_permit_wakes_its_group_and_lost_lease_drops_all_permits() -> None:
    client = FakeGuardClient(guard_snapshot())
    async with running_connection(FakeConnector(client)) as (connection, woken):
        await client.event_sender.send(Permitted("web", 3))
        await anyio.sleep(0.001)
        assert connection.is_permitted("web", 3)
        await client.event_sender.send(LeaseValidityChanged(False))
        await anyio.sleep(0.001)
        assert not connection.is_permitted("web", 3)
        assert woken == [None, "web", None]


async def test_revoked_epoch_counts_as_released() -> None:
    client = FakeGuardClient(guard_snapshot(permitted=(("web", 3),)))
    async with running_connection(FakeConnector(client)) as (connection, woken):
        await client.event_sender.send(Revoked("web", 3, "moved"))
        await anyio.sleep(0.001)
        assert not connection.is_permitted("web", 3)
        assert connection.released_epoch("web") == 3
        assert woken == [None, "web"]


async def test_only_a_revoked_plan_is_forgotten() -> None:
    client = FakeGuardClient(guard_snapshot())
    async with running_connection(FakeConnector(client)) as (connection, _):
        await connection.send_plan(PLAN)
        connection.forget_fenced_plan("web")
        await client.event_sender.send(Revoked("web", 3, "moved"))
        await anyio.wait_all_tasks_blocked()
        assert connection.plan_of("web") == PLAN
        connection.forget_fenced_plan("web")
        assert connection.plan_of("web") is None


async def test_release_drops_plan_and_permit() -> None:
    async with running_connection(FakeConnector(FakeGuardClient(guard_snapshot()))) as (connection, _):
        assert await connection.send_plan(PLAN)
        assert connection.groups_with_fence_plans() == {"web"}
        await connection.release("web", 3)
        assert connection.released_epoch("web") == 3
        assert connection.groups_with_fence_plans() == frozenset()
        assert not connection.is_permitted("web", 3)


async def test_pending_response_drops_earlier_permit() -> None:
    client = FakeGuardClient(guard_snapshot(permitted=(("web", 3),)))
    async with running_connection(FakeConnector(client)) as (connection, _):
        client.permits = False
        assert not await connection.request_permit("web", 3)
        assert not connection.is_permitted("web", 3)


async def test_network_faults_found_during_hello_are_sent_afterwards() -> None:
    client = FakeGuardClient(guard_snapshot())
    client.hello_allowed = anyio.Event()
    async with running_connection(FakeConnector(client)) as (connection, _):
        await connection.set_network_faults(())
        client.hello_allowed.set()
        await anyio.sleep(0.001)
        assert client.received_networks == [None, ()]


async def test_network_faults_are_resent_after_timeout_and_to_next_guard() -> None:
    first, second = FakeGuardClient(guard_snapshot()), FakeGuardClient(guard_snapshot())
    first.timeouts_left = 2
    async with running_connection(FakeConnector(first, second)) as (connection, _):
        await connection.set_network_faults(())
        assert first.received_networks == [None, ()]
        first.event_sender.close()
        await anyio.sleep(2 * RECONNECT_SECONDS)
        assert second.received_networks == [()]


async def test_report_that_arrives_during_acknowledgement_is_not_lost() -> None:
    async with running_connection(FakeConnector(FakeGuardClient(guard_snapshot(fence_reports=("one",))))) as (
        connection,
        _,
    ):
        assert connection.has_unreported
        await connection.fetch_override_reports()
        await connection.ack_override_reports(0)
        assert connection.has_unreported


async def test_new_guard_receives_latest_readiness_of_each_unreleased_instance() -> None:
    first, second = FakeGuardClient(guard_snapshot()), FakeGuardClient(guard_snapshot())
    async with running_connection(FakeConnector(first, second)) as (connection, _):
        await connection.set_serving("web@n1", 3, True)
        await connection.set_serving("mail@n1", 1, True)
        await connection.set_serving("web@n1", 3, False)
        await connection.release("mail@n1", 1)
        assert [update.ready for update in first.received_serving] == [True, True, False]
        first.event_sender.close()
        await anyio.sleep(0.001)
        await connection.set_serving("db@n1", 2, True)  # while disconnected
        await anyio.sleep(2 * RECONNECT_SECONDS)
        assert second.received_serving == [ReportServing("web@n1", 3, False), ReportServing("db@n1", 2, True)]
