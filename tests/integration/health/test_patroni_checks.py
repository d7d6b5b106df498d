"""Test the process that answers Patroni's health checks, with a fake server and a fake guard."""

import asyncio
import getpass
import json
from collections.abc import AsyncIterator
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

import anyio
import pytest

from hasys.node.health import group_health, patroni_checks
from hasys.node.health.patroni_checks import CheckResponder, Endpoint
from hasys.resources.postgresql.handover.state import Handover, write_handover
from hasys.resources.postgresql.patroni_checks import EndpointSettings, ServerHealth, passes_check
from hasys.resources.postgresql.sql_session import QueryFailed, Session
from tests.proofs import proves
from tests.support.health.fakes import FakeGuard, http_request
from tests.support.ports import free_port
from tests.support.waiting import LIMIT_SECONDS

pytestmark = [pytest.mark.anyio, proves("J10")]

SETTINGS = EndpointSettings("web", "", "", "", 5432, 8008)
STANDBY = ServerHealth(is_running=True, lag=2048)
ROLE_PATHS = (
    "/ /primary /master /leader /read-write /replica /read-only /sync /async /read-only-sync /standby-leader /health"
)


@pytest.mark.parametrize(
    ("health", "settings", "passing"),
    [
        (ServerHealth(), SETTINGS, ""),
        (ServerHealth(True, False, False), SETTINGS, "/health"),
        (
            ServerHealth(True, False, True),
            SETTINGS,
            "/ /primary /master /leader /read-write /read-only /read-only-sync /health",
        ),
        (replace(STANDBY, is_permitted=True), SETTINGS, "/replica /read-only /async /health"),
        (STANDBY, replace(SETTINGS, is_synchronous_standby=True), "/replica /read-only /sync /read-only-sync /health"),
        (STANDBY, replace(SETTINGS, is_balanced=False), "/health"),
    ],
)
def test_each_role_passes_its_checks(health: ServerHealth, settings: EndpointSettings, passing: str) -> None:
    assert [path for path in ROLE_PATHS.split() if passes_check(path, health, settings)] == passing.split()


def test_lag_limit_needs_a_stream() -> None:
    results = [passes_check(f"/replica?lag={limit}", STANDBY, SETTINGS) for limit in ("2047", "2kB", "1GB", "x")]
    assert results == [False, True, True, True]
    assert passes_check("/replica?lag=1GB", replace(STANDBY, lag=None), SETTINGS) is False


@dataclass
class Rig:
    settings: EndpointSettings
    guard: FakeGuard
    is_standby: bool | None = False
    """What the server answers, or None if it does not."""
    postmaster: int = 1


@pytest.fixture
async def rig(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Rig]:
    settings = replace(SETTINGS, guard_socket=str(tmp_path / "g"), data=str(tmp_path / "data"), addresses=["127.0.0.1"])
    rig = Rig(settings, FakeGuard())

    async def query(*arguments: object, **options: object) -> list[Any]:
        if rig.is_standby is None:
            raise QueryFailed("timeout")
        return [{"is_standby": rig.is_standby, "lag": 0}]

    monkeypatch.setattr(Session, "query", query)
    monkeypatch.setattr(CheckResponder, "_find_ready_postmaster", lambda self: (rig.postmaster, 0))
    monkeypatch.setattr(group_health, "GUARD_CACHE_SECONDS", 0.0)
    monkeypatch.setattr(group_health, "GUARD_TIMEOUT_SECONDS", LIMIT_SECONDS)
    monkeypatch.setattr(patroni_checks, "POLL_SECONDS", 0.01)
    server = await asyncio.start_unix_server(rig.guard.serve, settings.guard_socket)
    yield rig
    server.close()


async def test_busy_primary_passes_only_while_it_is_the_same_server_and_has_a_lease(rig: Rig) -> None:
    responder = CheckResponder(rig.settings)

    async def check() -> int:
        await responder.query_server(max_age=0)
        return (await responder.respond("/primary")).code

    assert await check() == 200
    rig.is_standby = None
    assert await check() == 200
    rig.guard.permitted = False
    assert await check() == 503
    rig.guard.permitted, rig.postmaster = True, 2
    assert await check() == 503


async def test_port_is_closed_while_it_belongs_to_patroni(rig: Rig, tmp_path: Path) -> None:
    port, file = free_port(), tmp_path / "settings.json"
    file.write_text(json.dumps(asdict(replace(rig.settings, port=port))))

    async def wait_for(expected: int) -> None:
        with anyio.fail_after(30):
            while True:
                try:
                    status = (await http_request(port, "OPTIONS /primary?x=1 HTTP/1.0"))[0]
                except OSError, IndexError:
                    status = 0
                if status == expected:
                    return
                await anyio.sleep(0.01)

    endpoint = asyncio.create_task(Endpoint(file).run())
    for is_yielded in (False, True, False):
        handover = Handover(is_port_yielded=is_yielded)
        await asyncio.to_thread(write_handover, Path(rig.settings.data), getpass.getuser(), handover)
        await wait_for(0 if is_yielded else 200)
    assert json.loads((await http_request(port, "OPTIONS / HTTP/1.1"))[1])["role"] == "primary"
    assert (await http_request(port, "GET /cluster HTTP/1.0"))[0] == 404
    assert (await http_request(port, "PATCH /config HTTP/1.0"))[0] == 405
    file.unlink()
    await endpoint
