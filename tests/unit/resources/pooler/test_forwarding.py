"""Tests that a pooler forwards only to the recorded primary, and resumes whenever that primary can serve."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import anyio
import pytest

from hasys.resources.pooler import forwarding
from hasys.resources.pooler.access_rules import Rule
from hasys.resources.pooler.interfaces import PooledDatabase, Primary, Server
from hasys.resources.pooler.primary_session import ServerIdentity
from hasys.resources.postgresql.remote_primary_queries import UpstreamUnavailable

pytestmark = pytest.mark.anyio

N1, N2 = Server("n1", ("192.0.2.1",)), Server("n2", ("192.0.2.2",))
SETTLE_SECONDS = 5.0
"""Virtual time that is enough for the controller to react."""


@dataclass
class FakeServer:
    """A PostgreSQL server together with the pooler's session on it."""

    host: str
    timeline: int | None
    is_up: bool = True
    refuses: bool = False
    hangs: bool = False
    requests_hold: bool = False
    is_confirmed: bool = False

    async def _answer(self, value: Any) -> Any:
        if self.hangs:
            await anyio.sleep_forever()
        if self.refuses or not self.is_up:
            raise UpstreamUnavailable("too many clients" if self.is_up else "connection refused")
        return value

    async def identify(self) -> ServerIdentity:
        return await self._answer(ServerIdentity(self.host, "192.0.2.1", self.timeline))

    async def is_hold_requested(self) -> bool:
        return await self._answer(self.requests_hold)

    async def confirm_hold(self) -> None:
        self.is_confirmed = await self._answer(True)

    async def read_access_fingerprint(self) -> object:
        return await self._answer(1)

    async def read_roles(self) -> list[Any]:
        return await self._answer([])

    async def read_rules(self) -> list[Rule]:
        return await self._answer([Rule("host", ["all"], ["all"], "all", None, "md5")])


@dataclass
class FakePgBouncer:
    """The files and the console of a PgBouncer."""

    socket_path = Path("unused")
    written_host: str = N1.addresses[0]
    loaded_host: str = N1.addresses[0]
    is_paused: bool = False
    disconnections: int = 0

    @property
    def target(self) -> str:
        return "" if self.is_paused else self.loaded_host

    def write_server(self, host: str, port: int) -> bool:
        changed, self.written_host = host != self.written_host, host
        return changed

    def write_users(self, text: str) -> bool:
        return False

    write_rules = write_users

    async def pause(self) -> None:
        self.is_paused = True

    async def resume(self) -> None:
        self.is_paused = False

    async def reload(self) -> None:
        self.loaded_host = self.written_host

    async def wait_for_transactions(self, timeout: float) -> int:
        return 0

    async def disconnect_servers(self) -> None:
        self.disconnections += 1


@dataclass
class World:
    """A database whose primary is on n1, and its pooler."""

    database: PooledDatabase
    n1: FakeServer = field(default_factory=lambda: FakeServer(N1.addresses[0], 1))
    n2: FakeServer = field(default_factory=lambda: FakeServer(N2.addresses[0], None))
    pgbouncer: FakePgBouncer = field(default_factory=FakePgBouncer)
    problem: str = ""

    async def update(self, **changes: Any) -> str:
        """Change what the agent knows about the database, and return where PgBouncer then forwards."""
        self.database = replace(self.database, **changes)
        await anyio.sleep(SETTLE_SECONDS)
        return self.pgbouncer.target


@asynccontextmanager
async def running_controller(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    cluster: Any = SimpleNamespace(port=5432)
    world = World(PooledDatabase(cluster, "password", Primary(N1, 1)))

    @asynccontextmanager
    async def open_session(database: PooledDatabase, server: Server, timeout: float) -> AsyncIterator[FakeServer]:
        yield world.n1 if server == N1 else world.n2

    async def is_server_up(database: PooledDatabase, addresses: tuple[str, ...]) -> bool:
        return any(server.is_up and server.host in addresses for server in (world.n1, world.n2))

    async def run_inline(function: Callable[[], None]) -> None:
        function()

    monkeypatch.setattr(forwarding, "open_session", open_session)
    monkeypatch.setattr(forwarding, "is_server_up", is_server_up)
    monkeypatch.setattr(forwarding, "AdminConsole", lambda path: world.pgbouncer)
    monkeypatch.setattr(forwarding, "to_thread", SimpleNamespace(run_sync=run_inline))
    files: Any = world.pgbouncer
    controller = forwarding.ForwardingController(
        files, lambda: world.database, 5.0, lambda *event: None, lambda problem: setattr(world, "problem", problem)
    )
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(controller.run)
        assert await world.update() == world.n1.host
        yield world
        tasks.cancel_scope.cancel()


async def test_successor_gets_clients_only_when_record_names_its_timeline(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_controller(monkeypatch) as world:
        assert await world.update(successor=N2, is_stop_expected=True) == world.n1.host
        world.n1.requests_hold = True
        assert (await world.update(), world.n1.is_confirmed) == ("", True)
        world.n1.is_up, world.n2.timeline = False, 2
        assert (await world.update(), world.pgbouncer.loaded_host) == ("", world.n2.host)
        assert await world.update(primary=Primary(N2, 2), successor=None, is_stop_expected=False) == world.n2.host


async def test_abandoned_hold_resumes_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_controller(monkeypatch) as world:
        world.n1.requests_hold = True
        assert await world.update() == ""
        world.n1.requests_hold = False
        assert (await world.update(), world.pgbouncer.disconnections) == (world.n1.host, 0)


async def test_rolled_back_move_returns_clients_to_restarted_primary(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_controller(monkeypatch) as world:
        world.n1.is_up = False
        assert await world.update(successor=N2, is_stop_expected=True) == ""
        world.n1.is_up, world.n1.timeline = True, None
        assert await world.update(successor=None, is_stop_expected=False) == ""
        world.n1.timeline = 2
        assert await world.update(primary=Primary(N1, 2)) == world.n1.host


async def test_hanging_session_does_not_delay_failover(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_controller(monkeypatch) as world:
        world.n1.hangs, world.n2.timeline = True, 2
        await world.update()
        assert await world.update(primary=Primary(N2, 2)) == world.n2.host
        assert world.pgbouncer.disconnections == 1


async def test_full_server_keeps_its_clients_and_stopped_one_does_not(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running_controller(monkeypatch) as world:
        world.n1.refuses = True
        assert (await world.update(), world.problem) == (world.n1.host, "too many clients")
        world.n1.is_up = False
        await anyio.sleep(forwarding.LONG_PAUSE_SECONDS)
        assert (await world.update(), world.problem) == ("", "holding clients: connection refused")
        world.n1.is_up, world.n1.refuses = True, False
        assert (await world.update(), world.problem) == (world.n1.host, "")
