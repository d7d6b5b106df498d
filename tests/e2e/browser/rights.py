"""Fixtures that give a browser test fewer rights than the demo's administrator has.

Example::

    def test_example(page: Page, set_ceiling: SetCeiling, log_in_as: LogInAs) -> None:
        set_ceiling("editor")  # Changes that need an administrator now wait for 'hasys manager approve'.
        viewer = log_in_as("Viewer", groups=["web"])
"""

import json
import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from typing import Any, Protocol

import pytest
from playwright.sync_api import Browser, Page

from tests.support.lab.instrumented import Cluster

PASSWORD = "correct horse battery staple"
SetCeiling = Callable[[str], None]


class LogInAs(Protocol):
    def __call__(self, role: str | None, *, groups: Sequence[str] = (), name: str = "") -> Page: ...


def call_manager(page: Page, method: str, /, **request: object) -> dict[str, Any]:
    """Call the manager's API in the page's session, for example ``call_manager(page, "People/List")``."""
    origin = "/".join(page.url.split("/")[:3])

    def post(path: str, body: object, headers: dict[str, str]) -> dict[str, Any]:
        headers = {"Content-Type": "application/json", **headers}
        response = page.request.post(f"{origin}/api/hasys.manager.v1.{path}", data=json.dumps(body), headers=headers)
        assert response.ok, response.text()
        answer: dict[str, Any] = response.json()
        return answer

    return post(method, request, {"Hasys-Token": post("Door/Look", {}, {}).get("token", "")})


@pytest.fixture
def set_ceiling(cluster: Cluster, page: Page) -> Iterator[SetCeiling]:
    """Yield a function that changes the ceiling of the shared manager until the test ends, and reloads the page."""

    def change(ceiling: str) -> None:
        cluster.hasys("manager", "ceiling", "manager", ceiling, "--yes")
        page.reload()

    yield change
    cluster.hasys("manager", "ceiling", "manager", "admin", "--yes")


@pytest.fixture
def log_in_as(browser: Browser, cluster: Cluster, page: Page) -> Iterator[LogInAs]:
    """Yield a function that creates a user with a role, or with none, and returns the user's overview page.

    The user has the password :data:`PASSWORD`, and is deleted when the test ends.
    """
    origin = "/".join(page.url.split("/")[:3])

    def log_in(role: str | None, *, groups: Sequence[str] = (), name: str = "") -> Page:
        name = name or f"user-{secrets.token_hex(3)}"
        call_manager(page, "People/Put", name=name)
        cleanup.callback(call_manager, page, "People/Delete", name=name)
        if role is not None:
            spec = {"person": name, "role": role, "groups": list(groups)}
            access = {"apiVersion": "hasys/v1", "kind": "Access", "metadata": {"name": name}, "spec": spec}
            cluster.apply(json.dumps(access))
            cleanup.callback(cluster.hasys, "config", "delete", "access", name)
        token = call_manager(page, "People/Invite", name=name)["path"].partition("#")[2]
        context = browser.new_context(
            ignore_https_errors=True,
            locale=page.evaluate("navigator.language"),
            viewport=page.viewport_size,
            reduced_motion="reduce",
        )
        cleanup.callback(context.close)
        user_page = context.new_page()
        user_page.goto(f"{origin}/help/")
        call_manager(user_page, "Door/Enter", token=token, password=PASSWORD)
        user_page.goto(origin)
        return user_page

    with ExitStack() as cleanup:
        yield log_in
