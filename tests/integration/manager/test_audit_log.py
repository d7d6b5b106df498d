"""Test that the audit log has the logins and the grants of roles."""

from typing import Any

import pytest

from hasys.api.schema.kinds import Ref
from hasys.api.schema.user_roles import Role
from hasys.api.server.config_audit_events import MAX_EVENTS
from hasys.manager.auth.login_audit import MAX_FAILURES, MAX_FAILURES_PER_SOURCE, UNKNOWN_USER
from hasys.manager.cluster_registry import WatchedCluster
from hasys.manager.server import Manager
from hasys.manager.translation import translate_text
from hasys.model.errors import Unavailable
from tests.support.api.cluster import Cluster
from tests.support.manager.enrollment import cluster, grant, watched
from tests.support.manager.http_api import PACKAGE, PASSWORD, Browser, app, manager
from tests.support.messages import english
from tests.support.store.builders import group

__all__ = ["app", "cluster", "manager", "watched"]
pytestmark = pytest.mark.anyio


async def entries(manager: Manager) -> list[tuple[str, str]]:
    return [(row.person, row.what) for row in reversed(await manager.accounts.audit_entries(0, MAX_FAILURES))]


async def test_logins_failures_and_logouts_are_recorded_without_passwords(
    manager: Manager, app: Any, caplog: pytest.LogCaptureFixture
) -> None:
    browser = Browser(app)
    await browser.call(f"{PACKAGE}.Door/Login", name="lee", password="wrong words")
    await browser.call(f"{PACKAGE}.Door/Login", name=PASSWORD)
    await browser.call(f"{PACKAGE}.Door/Enter", token="expired")
    await browser.login("lee")
    await browser.call(f"{PACKAGE}.Door/Logout")
    failed = english("audit.login_failed", reason=english("login.bad_credentials"))
    assert await entries(manager) == [
        ("lee", failed),
        (UNKNOWN_USER, failed),
        (UNKNOWN_USER, english("audit.login_failed", reason=english("login.link_invalid"))),
        ("lee", english("audit.login_password")),
        ("lee", english("audit.logout")),
    ]
    assert {row.address for row in await manager.accounts.audit_entries(0, 10)} == {"192.0.2.1"}
    assert PASSWORD not in caplog.text
    assert "password" not in translate_text(f"{failed}", "ko")


async def test_failed_logins_cannot_fill_the_database(manager: Manager, app: Any) -> None:
    for hour in (1, 2):
        manager.accounts._clock = lambda now=hour * 3600.0: now
        for attempt in range(MAX_FAILURES_PER_SOURCE + 5):
            await Browser(app).call(f"{PACKAGE}.Door/Login", name=f"user{attempt}")
        recorded = await entries(manager)
        assert len(recorded) == hour * (MAX_FAILURES_PER_SOURCE + 1)
        assert recorded[-1][1] == english("audit.login_failures_omitted")


async def test_login_succeeds_if_the_audit_log_cannot_be_written(manager: Manager, app: Any) -> None:
    def fail(*entry: object) -> None:
        raise Unavailable("disk full")

    manager.accounts.on_audit = fail
    assert (await Browser(app).call(f"{PACKAGE}.Door/Login", name="lee", password=PASSWORD))[0] == 200


async def test_each_change_of_a_role_is_recorded_once(
    manager: Manager, cluster: Cluster, watched: WatchedCluster
) -> None:
    admin = await cluster.client()
    await admin.apply([*(group(f"g{number}") for number in range(MAX_EVENTS)), grant("park", Role.VIEWER, "web")])
    await admin.apply([grant("park", Role.EDITOR, "web")])
    await admin.delete(Ref("Access", "", "park"))
    assert manager.grant_audit.on_events in manager.clusters.on_events
    for _ in range(2):  # as after a reconnection
        events = [obj.event for obj in (await watched.client.list("Event")).objects]
        await manager.grant_audit.on_events(watched, events)
        await manager.grant_audit.flush()
    recorded = [(user, text) for user, text in await entries(manager) if "Access/park" in text]
    for (user, text), role in zip(recorded, ("Viewer", "Editor", "Editor"), strict=True):
        assert user == "admin"
        assert text.endswith(english("grant.role", role=role, subject="park", scope="web"))
        assert not {"the", "created", "changed", "deleted"} & set(translate_text(text, "ko").split())


def test_role_of_a_directory_group_is_translated_without_its_codes() -> None:
    subject = english("grant.directory_group", name="staff")
    for scope, names in ((english("authorization.scope_all"), []), ("web, db", ["web", "db"])):
        stored = str.__str__(english("grant.role", role="Viewer", subject=subject, scope=scope))
        words = translate_text(stored, "ko").replace(",", "").split()
        assert [word for word in words if word.isascii()] == ["staff", "Viewer", *names]
