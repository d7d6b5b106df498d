"""Tests that call every manager RPC over HTTP as an anonymous caller, a user and an administrator."""

from typing import Any

import pytest

from hasys.manager.auth.login_throttle import FREE_ATTEMPTS
from hasys.manager.cluster_api_proxy import Gateway
from hasys.manager.server import Manager
from tests.support.manager.http_api import PACKAGE, PASSWORD, Browser, app, manager
from tests.support.messages import english, has_message

__all__ = ["app", "manager"]
pytestmark = pytest.mark.anyio
PUBLIC_METHODS = {
    "Door": ("Look", "Login", "Enter", "SignOn", "Signed", "Logout"),
    "Notifiers": ("Sync",),
    "Setup": ("Alerts",),
}
USER_METHODS = {
    "Own": ("Confirm", "ChangePassword", "Set", "ListSessions", "EndSession"),
    "SecondFactor": ("Get", "Begin", "Enable", "Disable", "ReplaceRecoveryCodes"),
    "Clusters": ("List",),
    "Figures": ("Course", "Export"),
    "Acknowledgements": ("Put", "Delete"),
    "Manifests": ("Write", "Read", "Translate"),
    "Modules": ("List", "Make"),
    "Past": ("Events", "Moves", "Availability", "Export", "Kept"),
    "Notifications": ("Silences", "Silence", "EndSilence"),
}
ADMIN_METHODS = {
    "People": ("List", "Put", "Delete", "Invite", "Log", "SetPasswordRule"),
    "Clusters": ("Add", "Remove"),
    "SecondFactor": ("Reset", "SetPolicy"),
    "Past": ("Keep", "GetSelection", "SetSelection"),
    "Notifications": (
        "Get",
        "PutContact",
        "DeleteContact",
        "Test",
        "PutRule",
        "DeleteRule",
        "Deliveries",
        "PutMailServer",
        "DeleteMailServer",
    ),
}
SENSITIVE_METHODS = {
    "People": ("Put", "Delete", "Invite", "SetPasswordRule"),
    "Clusters": ("Add", "Remove"),
    "SecondFactor": ("Begin", "Disable", "ReplaceRecoveryCodes", "Reset", "SetPolicy"),
}


def method_paths(services: dict[str, tuple[str, ...]]) -> set[str]:
    return {f"{PACKAGE}.{service}/{method}" for service, methods in services.items() for method in methods}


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
    for path in Gateway(manager.clusters, manager.accounts)._message_types:
        assert (await anonymous.call(f"clusters/demo/{path}"))[0] == 401, path
        assert (await lee.call(f"clusters/demo/{path}"))[0] == 401, path


async def test_adding_a_user_never_changes_an_existing_one(manager: Manager, app: Any) -> None:
    kim, path = Browser(app), f"{PACKAGE}.People/Put"
    await kim.login("kim")
    assert (await kim.call(path, name="park", createOnly=True))[0] == 200
    assert (await kim.call(path, name="park", administrator=True, createOnly=True))[0] == 409
    assert [user.name for user in await manager.accounts.list_users() if user.administrator] == ["kim"]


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
