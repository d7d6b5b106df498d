"""Test the agent's client for the guard socket against a scripted guard."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import anyio
import pytest

from hasys.guard import client
from hasys.guard.fence_plan_entries import Address, AddressEntry
from hasys.guard.protocol import FilterAddresses, Plan
from hasys.model.errors import Refused
from tests.support.messages import pattern

pytestmark = pytest.mark.anyio


Responder = Callable[[asyncio.StreamWriter, dict[str, Any]], Awaitable[None]]


@asynccontextmanager
async def scripted_guard(tmp_path: Path, respond: Responder) -> AsyncIterator[client.GuardClient]:
    """Yield a client that is connected to a guard whose replies come from ``respond``."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        async for line in reader:
            await respond(writer, json.loads(line))
        writer.close()

    server = await asyncio.start_unix_server(serve, tmp_path / "guard.sock")
    async with server, client.connect(tmp_path / "guard.sock", timeout=2) as guard:
        yield guard


async def send(writer: asyncio.StreamWriter, *messages: dict[str, Any]) -> None:
    writer.write(b"".join(json.dumps(m).encode() + b"\n" for m in messages))
    await writer.drain()


PLAN = Plan("web", 7, 120, (AddressEntry("eth0", "10.77.0.100", "web-ip"),))


async def test_plan_is_permitted_immediately_when_already_granted(tmp_path: Path) -> None:
    async def respond(writer: asyncio.StreamWriter, request: dict[str, Any]) -> None:
        assert (request["group"], request["epoch"], request["version"]) == ("web", 7, 120)
        await send(writer, {"id": request["id"], "ok": True, "state": "permitted"})

    async with scripted_guard(tmp_path, respond) as guard:
        assert await guard.plan(PLAN) is True


async def test_pending_plan_is_followed_by_permitted_event(tmp_path: Path) -> None:
    async def respond(writer: asyncio.StreamWriter, request: dict[str, Any]) -> None:
        pushed = {"event": "permitted", "group": "web", "epoch": 7}
        await send(writer, {"id": request["id"], "ok": True, "state": "pending"}, pushed, {"event": "unheard of"})

    async with scripted_guard(tmp_path, respond) as guard:
        assert await guard.plan(PLAN) is False
        assert await guard.events.receive() == client.Permitted("web", 7)


@pytest.mark.parametrize(
    ("code", "error"), [("stale", client.StaleEpoch), ("blocked", client.ReleaseBlocked), ("refused", Refused)]
)
async def test_each_refusal_code_raises_its_own_error_class(tmp_path: Path, code: str, error: type[Exception]) -> None:
    async def respond(writer: asyncio.StreamWriter, request: dict[str, Any]) -> None:
        await send(writer, {"id": request["id"], "ok": False, "error": "because", "code": code})

    async with scripted_guard(tmp_path, respond) as guard:
        with pytest.raises(error, match=pattern("guard_client.refused", error="because")) as caught:
            await guard.release("web", 7)
        assert type(caught.value).__name__ == error.__name__


async def test_replies_may_arrive_out_of_order(tmp_path: Path) -> None:
    waiting: list[dict[str, Any]] = []

    async def respond(writer: asyncio.StreamWriter, request: dict[str, Any]) -> None:
        waiting.append(request)
        if len(waiting) == 2:
            for r in reversed(waiting):
                state = "permitted" if r["group"] == "web" else "pending"
                await send(writer, {"id": r["id"], "ok": True, "state": state})

    permitted: dict[str, bool] = {}
    async with scripted_guard(tmp_path, respond) as guard:

        async def query(group: str) -> None:
            permitted[group] = await guard.is_permitted(group, 1)

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(query, "web")
            tasks.start_soon(query, "db")
    assert permitted == {"web": True, "db": False}


async def test_closed_connection_fails_requests_and_ends_events(tmp_path: Path) -> None:
    async def respond(writer: asyncio.StreamWriter, request: dict[str, Any]) -> None:
        writer.close()

    async with scripted_guard(tmp_path, respond) as guard:
        with pytest.raises(client.GuardUnavailable):
            await guard.submit(FilterAddresses((Address("eth0", "10.77.0.100"),)))
        with pytest.raises(anyio.EndOfStream):
            await guard.events.receive()
        with pytest.raises(client.GuardUnavailable):
            await guard.is_permitted("web", 7)


async def test_malformed_reply_closes_connection(tmp_path: Path) -> None:
    async def respond(writer: asyncio.StreamWriter, request: dict[str, Any]) -> None:
        writer.write(b"[]\n")

    async with scripted_guard(tmp_path, respond) as guard:
        with pytest.raises(client.GuardUnavailable, match=pattern("guard_client.invalid_reply")):
            await guard.status()


async def test_client_supports_guard_version_without_overrides(tmp_path: Path) -> None:
    """During an upgrade, a node's agent may be restarted before its guard."""

    async def respond(writer: asyncio.StreamWriter, request: dict[str, Any]) -> None:
        status = {"instance": "demo-n1", "lease": {"valid": True, "epoch": 3, "remaining_ms": 900}, "plans": []}
        await send(writer, {"id": request["id"], "ok": True, **status, "permitted": [["web", 7]], "released": []})

    async with scripted_guard(tmp_path, respond) as guard:
        snapshot = await guard.hello(1, "")
        assert (snapshot.permitted, snapshot.overrides, snapshot.override_reports) == ((("web", 7),), (), ())
        assert client.parse_override_reports(await guard.status()) == ()


async def test_connect_fails_with_clear_error_when_guard_is_not_running(tmp_path: Path) -> None:
    with pytest.raises(client.GuardUnavailable, match=pattern("guard_client.cannot_connect")):
        async with client.connect(tmp_path / "guard.sock"):
            pass
