"""Every call of the manager, as each kind of caller makes it over HTTP."""

from __future__ import annotations

import json
import time
from dataclasses import dataclass, field
from http.cookies import SimpleCookie
from pathlib import Path
from typing import Any

import pytest

from hasys.manager.accounts import Person
from hasys.manager.database import Database
from hasys.manager.gateway import Gateway
from hasys.manager.home import Home
from hasys.manager.routes import COOKIE, TOKEN, Routes
from hasys.manager.serving import Manager, Settings
from hasys.manager.telling.contacts import Vault

pytestmark = pytest.mark.anyio
WORDS = "horse battery"
OWN = "hasys.manager.v1"
EVERYBODY = {"Door": ("Look", "Login", "Enter", "SignOn", "Signed", "Logout"), "Notifiers": ("Sync",)}
PEOPLE = {
    "Own": ("ChangePassword", "Set", "ListSessions", "EndSession"),
    "Clusters": ("List",),
    "Figures": ("Course",),
    "Acknowledgements": ("Put", "Delete"),
    "Manifests": ("Write", "Read", "Translate"),
    "Modules": ("List", "Make"),
    "Past": ("Events", "Moves", "Availability", "Export", "Kept"),
    "Notifications": ("Silences", "Silence", "EndSilence"),
}
ADMINISTRATORS = {
    "People": ("List", "Put", "Delete", "Invite", "Log"),
    "Clusters": ("Add", "Remove"),
    "Past": ("Keep",),
    "Notifications": ("Get", "PutContact", "DeleteContact", "Test", "PutRule", "DeleteRule", "Deliveries"),
}


def paths(services: dict[str, tuple[str, ...]]) -> set[str]:
    return {f"{OWN}.{service}/{method}" for service, methods in services.items() for method in methods}


@dataclass
class Browser:
    """Sends what a browser would, and keeps what it is given."""

    app: Any
    cookie: str = ""
    token: str = ""
    headers: dict[str, str] = field(default_factory=dict)

    async def ask(self, path: str, **request: Any) -> tuple[int, dict[str, Any]]:
        """Status and answer."""
        headers = {"Host": "hasys", "Content-Type": "application/json", TOKEN: self.token, **self.headers}
        if self.cookie:
            headers["Cookie"] = f"{COOKIE}={self.cookie}"
        said: list[Any] = []
        body = iter([{"type": "http.request", "body": json.dumps(request).encode()}, {"type": "http.disconnect"}])
        scope = {
            "type": "http", "method": "POST", "path": f"/api/{path}", "query_string": b"", "root_path": "",
            "headers": [(name.lower().encode(), value.encode()) for name, value in headers.items()],
            "client": ("192.0.2.1", 1), "server": ("hasys", 443), "scheme": "https",
        }  # fmt: skip

        async def receive() -> Any:
            return next(body)

        async def send(message: Any) -> None:
            said.append(message)

        await self.app(scope, receive, send)
        for name, value in said[0]["headers"]:
            if name == b"set-cookie":
                self.cookie = SimpleCookie(value.decode())[COOKIE].value
        answer = json.loads(b"".join(one.get("body", b"") for one in said[1:]) or b"{}")
        self.token = answer.get("token", self.token)
        return said[0]["status"], answer

    async def login(self, name: str) -> None:
        status, answer = await self.ask(f"{OWN}.Door/Login", name=name, password=WORDS)
        assert status == 200, answer


@pytest.fixture
async def manager(database: Database, tmp_path: Path) -> Manager:
    """Kim administers it, Lee does not."""
    home = Home(tmp_path / "home")
    home.make()
    made = Manager(Settings(home), database, Vault(tmp_path / "key"), {})
    await made.accounts.enter(await made.accounts.first_link(), "kim", WORDS)
    await made.accounts.put(Person("lee"))
    await made.accounts.enter(await made.accounts.invite("lee"), "lee", WORDS)
    return made


@pytest.fixture
def app(manager: Manager, tmp_path: Path) -> Any:
    return Routes(manager.accounts, manager.sessions, manager.clusters, manager.methods, time.time, tmp_path).app()


async def test_each_call_is_for_those_who_may_make_it(manager: Manager, app: Any) -> None:
    everybody, people, administrators = map(paths, (EVERYBODY, PEOPLE, ADMINISTRATORS))
    assert set(manager.methods) == everybody | people | administrators
    kim, lee, nobody = Browser(app), Browser(app), Browser(app)
    await kim.login("kim")
    await lee.login("lee")
    for path in sorted(people | administrators):
        assert (await nobody.ask(path))[0] == 401, path
        status, answer = await lee.ask(path)
        refused = status == 403 and answer["message"] == "that is for administrators of the manager"
        assert refused == (path in administrators), (path, answer)
        status, answer = await kim.ask(path)
        assert status not in (401, 500), (path, answer)
        assert answer.get("message") != "that is for administrators of the manager", path


async def test_a_stranger_gets_no_settings_of_a_notifier(app: Any) -> None:
    status, answer = await Browser(app).ask(f"{OWN}.Notifiers/Sync", cluster="demo")
    assert (status, answer["code"]) == (403, "denied")


async def test_no_call_to_a_cluster_is_passed_on_for_a_stranger_or_another_page(manager: Manager, app: Any) -> None:
    lee, nobody = Browser(app), Browser(app)
    await lee.login("lee")
    lee.token = "guessed"
    for path in Gateway(manager.clusters)._calls:
        assert (await nobody.ask(f"clusters/demo/{path}"))[0] == 401, path
        assert (await lee.ask(f"clusters/demo/{path}"))[0] == 401, path


async def test_who_is_locked_or_deleted_is_out_at_once(manager: Manager, app: Any) -> None:
    kim, lee = Browser(app), Browser(app)
    await kim.login("kim")
    await lee.login("lee")
    assert (await kim.ask(f"{OWN}.People/Put", name="lee", locked=True))[0] == 200
    assert (await lee.ask(f"{OWN}.Clusters/List"))[0] == 401
    assert "name" not in (await lee.ask(f"{OWN}.Door/Look"))[1]


async def test_logging_in_again_in_a_browser_ends_what_it_had_and_the_other_tab_gets_the_new_token(app: Any) -> None:
    lee = Browser(app)
    await lee.login("lee")
    earlier = Browser(app, lee.cookie, lee.token)
    await lee.login("lee")
    assert (await earlier.ask(f"{OWN}.Own/ListSessions"))[0] == 401
    tab = Browser(app, lee.cookie, earlier.token)  # one browser has one cookie
    status, refused = await tab.ask(f"{OWN}.Own/ListSessions")
    assert (status, refused["code"]) == (401, "unauthenticated")
    await tab.ask(f"{OWN}.Door/Look")
    assert len((await tab.ask(f"{OWN}.Own/ListSessions"))[1]["sessions"]) == 1


async def test_only_a_page_of_this_site_may_ask_also_behind_a_reverse_proxy(app: Any) -> None:
    for origin, forwarded, status in (
        ("https://hasys", "", 200),
        ("https://evil", "", 403),
        ("https://ha.example.com", "ha.example.com", 200),
        ("https://evil", "ha.example.com", 403),
    ):
        headers = {"Origin": origin, **({"X-Forwarded-Host": forwarded} if forwarded else {})}
        assert (await Browser(app, headers=headers).ask(f"{OWN}.Door/Look"))[0] == status, (origin, forwarded)
