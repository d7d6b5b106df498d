"""Tests that call every manager RPC over HTTP as an anonymous caller, a user and an administrator."""

from __future__ import annotations

import json
import time
from dataclasses import dataclass, field
from http.cookies import SimpleCookie
from pathlib import Path
from typing import Any

import pytest

from hasys.manager.auth.accounts import User
from hasys.manager.auth.login_throttle import FREE_ATTEMPTS
from hasys.manager.cluster_api_proxy import Gateway
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.notifications.contacts import SecretCipher
from hasys.manager.routes import CSRF_HEADER, SESSION_COOKIE, Routes
from hasys.manager.server import Manager, ManagerSettings
from tests.support.messages import english, has_message

pytestmark = pytest.mark.anyio
PASSWORD = "horse battery"
PACKAGE = "hasys.manager.v1"
PUBLIC_METHODS = {"Door": ("Look", "Login", "Enter", "SignOn", "Signed", "Logout"), "Notifiers": ("Sync",)}
USER_METHODS = {
    "Own": ("Confirm", "ChangePassword", "Set", "ListSessions", "EndSession"),
    "Clusters": ("List",),
    "Figures": ("Course", "Export"),
    "Acknowledgements": ("Put", "Delete"),
    "Manifests": ("Write", "Read", "Translate"),
    "Modules": ("List", "Make"),
    "Past": ("Events", "Moves", "Availability", "Export", "Kept"),
    "Notifications": ("Silences", "Silence", "EndSilence"),
}
ADMIN_METHODS = {
    "People": ("List", "Put", "Delete", "Invite", "Log"),
    "Clusters": ("Add", "Remove"),
    "Past": ("Keep",),
    "Notifications": ("Get", "PutContact", "DeleteContact", "Test", "PutRule", "DeleteRule", "Deliveries"),
}
SENSITIVE_METHODS = {"People": ("Put", "Delete", "Invite"), "Clusters": ("Add", "Remove")}


def method_paths(services: dict[str, tuple[str, ...]]) -> set[str]:
    return {f"{PACKAGE}.{service}/{method}" for service, methods in services.items() for method in methods}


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


async def test_each_rpc_requires_its_access_level(manager: Manager, app: Any) -> None:
    public, for_users, for_admins = map(method_paths, (PUBLIC_METHODS, USER_METHODS, ADMIN_METHODS))
    assert set(manager.methods) == public | for_users | for_admins
    kim, lee, anonymous = Browser(app), Browser(app), Browser(app)
    await kim.login("kim")
    await lee.login("lee")
    for path in sorted(for_users | for_admins):
        assert (await anonymous.call(path))[0] == 401, path
        status, response = await lee.call(path)
        refused = status == 403 and response["message"] == english("manager_api.administrator_required")
        assert refused == (path in for_admins), (path, response)
        status, response = await kim.call(path)
        assert status not in (401, 500), (path, response)
        assert response.get("message") != english("manager_api.administrator_required"), path


async def test_sensitive_rpcs_need_a_login_or_confirmation_in_the_last_five_minutes(manager: Manager, app: Any) -> None:
    now = 0.0
    manager.sessions._monotonic = lambda: now
    kim, other_browser = Browser(app), Browser(app)
    await kim.login("kim")
    await other_browser.login("kim")

    async def refused(browser: Browser) -> set[str]:
        paths = method_paths(ADMIN_METHODS) | method_paths(USER_METHODS) - {f"{PACKAGE}.Own/EndSession"}
        paths -= {f"{PACKAGE}.Own/Confirm", f"{PACKAGE}.Own/ChangePassword"}  # Failures would be throttled.
        return {path for path in paths if (await browser.call(path))[1].get("code") == "reauthenticate"}

    now = 299.0
    assert await refused(kim) == set()
    now = 300.0
    assert (await kim.call(f"{PACKAGE}.Own/Confirm", password="wrong words"))[0] == 403
    assert await refused(kim) == method_paths(SENSITIVE_METHODS)
    assert (await kim.call(f"{PACKAGE}.Own/Confirm", password=PASSWORD))[0] == 200
    assert await refused(kim) == set()
    assert await refused(other_browser) == method_paths(SENSITIVE_METHODS)
    log = [entry.what for entry in await manager.accounts.audit_entries(0, 100)]
    assert {english("audit.confirmation_failed"), english("audit.confirmed")} <= set(log)


async def test_confirmation_is_throttled_like_a_login(manager: Manager, app: Any) -> None:
    manager.accounts._throttle._clock = lambda: 0.0
    lee = Browser(app)
    await lee.login("lee")
    for _ in range(FREE_ATTEMPTS):
        await lee.call(f"{PACKAGE}.Own/Confirm", password="wrong words")
    assert has_message((await lee.call(f"{PACKAGE}.Own/Confirm", password=PASSWORD))[1]["message"], "login.throttled")


async def test_notifier_sync_is_denied_to_unknown_caller(app: Any) -> None:
    status, response = await Browser(app).call(f"{PACKAGE}.Notifiers/Sync", cluster="demo")
    assert (status, response["code"]) == (403, "denied")


async def test_cluster_rpcs_are_not_forwarded_without_session_and_csrf_token(manager: Manager, app: Any) -> None:
    lee, anonymous = Browser(app), Browser(app)
    await lee.login("lee")
    lee.token = "guessed"
    for path in Gateway(manager.clusters)._message_types:
        assert (await anonymous.call(f"clusters/demo/{path}"))[0] == 401, path
        assert (await lee.call(f"clusters/demo/{path}"))[0] == 401, path


async def test_locked_user_is_logged_out_immediately(manager: Manager, app: Any) -> None:
    kim, lee = Browser(app), Browser(app)
    await kim.login("kim")
    await lee.login("lee")
    assert (await kim.call(f"{PACKAGE}.People/Put", name="lee", locked=True))[0] == 200
    assert (await lee.call(f"{PACKAGE}.Clusters/List"))[0] == 401
    assert "name" not in (await lee.call(f"{PACKAGE}.Door/Look"))[1]


async def test_new_login_revokes_old_session_and_other_tab_gets_new_token(app: Any) -> None:
    lee = Browser(app)
    await lee.login("lee")
    earlier = Browser(app, lee.cookie, lee.token)
    await lee.login("lee")
    assert (await earlier.call(f"{PACKAGE}.Own/ListSessions"))[0] == 401
    tab = Browser(app, lee.cookie, earlier.token)  # The tabs of a browser share one cookie.
    status, refused = await tab.call(f"{PACKAGE}.Own/ListSessions")
    assert (status, refused["code"]) == (401, "unauthenticated")
    await tab.call(f"{PACKAGE}.Door/Look")
    assert len((await tab.call(f"{PACKAGE}.Own/ListSessions"))[1]["sessions"]) == 1


async def test_foreign_origin_is_refused_also_behind_reverse_proxy(app: Any) -> None:
    for origin, forwarded, status in (
        ("https://hasys", "", 200),
        ("https://evil", "", 403),
        ("https://ha.example.com", "ha.example.com", 200),
        ("https://evil", "ha.example.com", 403),
    ):
        headers = {"Origin": origin, **({"X-Forwarded-Host": forwarded} if forwarded else {})}
        assert (await Browser(app, headers=headers).call(f"{PACKAGE}.Door/Look"))[0] == status, (origin, forwarded)
