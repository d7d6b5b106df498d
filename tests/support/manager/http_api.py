"""A manager in the test's process, and a client that calls its HTTP API as a browser does."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from http.cookies import SimpleCookie
from pathlib import Path
from typing import Any

import pytest

from hasys.manager.auth.accounts import User
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.notifications.contacts import SecretCipher
from hasys.manager.routes import CSRF_HEADER, SESSION_COOKIE, Routes
from hasys.manager.server import Manager, ManagerSettings

PASSWORD = "horse battery"
PACKAGE = "hasys.manager.v1"


@dataclass
class Browser:
    """An ASGI client that sends a browser's headers and remembers the session cookie and the CSRF token."""

    app: Any
    cookie: str = ""
    token: str = ""
    headers: dict[str, str] = field(default_factory=dict)

    async def call(self, path: str, **request: Any) -> tuple[int, dict[str, Any]]:
        """Call an RPC and return the HTTP status and the decoded response."""
        headers = {"Host": "hasys", "Content-Type": "application/json", CSRF_HEADER: self.token, **self.headers}
        if self.cookie:
            headers["Cookie"] = f"{SESSION_COOKIE}={self.cookie}"
        messages: list[Any] = []
        body = iter([{"type": "http.request", "body": json.dumps(request).encode()}, {"type": "http.disconnect"}])
        scope = {
            "type": "http", "method": "POST", "path": f"/api/{path}", "query_string": b"", "root_path": "",
            "headers": [(name.lower().encode(), value.encode()) for name, value in headers.items()],
            "client": ("192.0.2.1", 1), "server": ("hasys", 443), "scheme": "https",
        }  # fmt: skip

        async def receive() -> Any:
            return next(body)

        async def send(message: Any) -> None:
            messages.append(message)

        await self.app(scope, receive, send)
        for name, value in messages[0]["headers"]:
            if name == b"set-cookie":
                self.cookie = SimpleCookie(value.decode())[SESSION_COOKIE].value
        response = json.loads(b"".join(chunk.get("body", b"") for chunk in messages[1:]) or b"{}")
        self.token = response.get("token", self.token)
        return messages[0]["status"], response

    @asynccontextmanager
    async def live(self) -> AsyncIterator[asyncio.Queue[Any]]:
        """Open the live stream, and yield the queue of the ASGI messages that follow the handshake."""
        sent, received = asyncio.Queue[Any](), asyncio.Queue[Any]()
        sent.put_nowait({"type": "websocket.connect"})
        headers = [(b"cookie", f"{SESSION_COOKIE}={self.cookie}".encode())]
        scope = {"type": "websocket", "path": "/api/live", "headers": headers}
        task = asyncio.create_task(self.app(scope, sent.get, received.put))
        try:
            async with asyncio.timeout(30):
                await received.get()
                yield received
        finally:
            task.cancel()
            await asyncio.wait([task])

    async def login(self, name: str) -> None:
        status, response = await self.call(f"{PACKAGE}.Door/Login", name=name, password=PASSWORD)
        assert status == 200, response


@pytest.fixture
async def manager(database: Database, tmp_path: Path) -> Manager:
    """Return a manager with the administrator ``kim`` and the ordinary user ``lee``."""
    data_directory = DataDirectory(tmp_path / "home")
    data_directory.create()
    result = Manager(ManagerSettings(data_directory), database, SecretCipher(tmp_path / "key"), {})
    await result.accounts.redeem_link(await result.accounts.create_bootstrap_link(), "kim", PASSWORD)
    await result.accounts.put(User("lee"))
    await result.accounts.redeem_link(await result.accounts.invite("lee"), "lee", PASSWORD)
    return result


@pytest.fixture
def app(manager: Manager, tmp_path: Path) -> Any:
    return Routes(
        manager.accounts, manager.sessions, manager.clusters, manager.methods, time.time, tmp_path
    ).create_app()
