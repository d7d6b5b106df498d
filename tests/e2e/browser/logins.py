"""Fixtures and helpers for logging in to the manager in a browser."""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from tests.support.oidc import provider
from tests.support.ports import free_port

PASSWORD = "horse battery"


@pytest.fixture
def issuer() -> Iterator[str]:
    with provider("park", ["operators"]) as url:
        yield url


@pytest.fixture
def admin_link(tmp_path: Path, issuer: str) -> Iterator[str]:
    """Start a new manager and yield the setup link of its first administrator."""
    (tmp_path / "sign-on.yaml").write_text(
        f"openid: {{issuer: '{issuer}', client: hasys, secret: s, title: Plant, name: preferred_username}}"
    )
    address = f"127.0.0.1:{free_port()}"
    command = [Path(sys.executable).with_name("hasys"), "manager", "run", "--data", tmp_path, "--listen", address]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as manager:
        assert manager.stdout is not None
        try:
            yield next(match[0] for line in manager.stdout if (match := re.search(r"https://\S+/enter#\S+", line)))
        finally:
            manager.terminate()


def new_page(browser: Browser, url: str) -> Page:
    page = browser.new_context(ignore_https_errors=True, locale="en-US").new_page()
    page.goto(url)
    return page


def choose_password(page: Page) -> None:
    page.get_by_label("Confirm password").fill(PASSWORD)
    page.get_by_label("Password", exact=True).fill(PASSWORD)
    page.get_by_role("button", name="Set password").click()
