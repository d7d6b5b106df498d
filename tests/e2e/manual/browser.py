"""A real browser inside the lab, and the clicks that several pages about the web manager ask for."""

import re
import shlex
import shutil
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
from playwright.sync_api import Browser, BrowserType, Error, Page, expect, sync_playwright

PASSWORD = "horse battery"
UI_TIMEOUT_MS = 45_000
"""The time within which an element must appear. It allows for a busy machine."""


@contextmanager
def browser_in(
    netns: str, hosts: Mapping[str, str], directory: Path, engine: BrowserType | None = None
) -> Iterator[Browser]:
    """Yield a browser that runs in the network namespace at the path ``netns``, and resolves the names in ``hosts``.

    Playwright cannot be started twice, so a test that may run beside another browser passes that browser's ``engine``.
    """
    program = shutil.which("chromium-headless-shell")
    if program is None:
        pytest.skip("needs Debian's chromium-headless-shell")
    launcher = directory / "chromium"
    launcher.write_text(f'#!/bin/sh\nexec {shlex.join(["nsenter", f"--net={netns}", program])} "$@"\n')
    launcher.chmod(0o700)
    rules = ", ".join(f"MAP {name} {address}" for name, address in hosts.items())
    expect.set_options(timeout=UI_TIMEOUT_MS)
    with ExitStack() as stack:
        engine = engine or stack.enter_context(sync_playwright()).chromium
        arguments = ["--no-proxy-server", f"--host-resolver-rules={rules}"]
        browser = engine.launch(executable_path=launcher, args=arguments)
        try:
            yield browser
        finally:
            browser.close()


def close_tabs(browser: Browser) -> None:
    """Close all tabs and print their content, which pytest shows if the test has failed."""
    for context in browser.contexts:
        for tab in context.pages:
            with suppress(Error):
                print(f"--- {tab.url}\n{tab.locator('body').aria_snapshot()}")
        context.close()


def open_tab(browser: Browser, url: str, locale: str = "en-US") -> Page:
    """Open ``url`` without any cookies, and accept the warning about the certificate."""
    context = browser.new_context(
        ignore_https_errors=True, locale=locale, viewport={"width": 1440, "height": 900}, reduced_motion="reduce"
    )
    context.set_default_timeout(UI_TIMEOUT_MS)
    tab = context.new_page()
    tab.on("dialog", lambda dialog: dialog.accept())
    tab.goto(url)
    return tab


def find_link(output: str) -> str:
    """Return the one-time link in the output of a command."""
    match = re.search(r"https://\S+/enter#\S+", output)
    assert match, f"no link in:\n{output}"
    return match[0]


def redeem_link(browser: Browser, link: str, *, username: str = "", password: str = PASSWORD) -> Page:
    """Open a one-time link and choose a password. Only the first administrator also chooses a ``username``."""
    tab = open_tab(browser, link)
    if username:
        tab.get_by_label("Username").fill(username)
    tab.get_by_label("Confirm password").fill(password)
    tab.get_by_label("Password", exact=True).fill(password)
    click(tab, "Set password")
    expect_live(tab)
    return tab


def log_in(browser: Browser, url: str, username: str, password: str = PASSWORD) -> Page:
    """Submit the login form in a new tab."""
    tab = open_tab(browser, url)
    tab.get_by_label("Username").fill(username)
    tab.get_by_label("Password", exact=True).fill(password)
    click(tab, "Log in")
    return tab


def click(tab: Page, label: str) -> None:
    """Click the button with this label."""
    tab.get_by_role("button", name=label, exact=True).click()


def confirm(tab: Page, label: str) -> None:
    """Click the button with this label in the open dialog."""
    tab.get_by_role("dialog").get_by_role("button", name=label, exact=True).click()


def navigate(tab: Page, name: str) -> None:
    """Open a page, a cluster or a group from the menu."""
    tab.get_by_role("navigation").get_by_role("link", name=re.compile(rf"\b{name}\b")).first.click()


def expect_live(tab: Page) -> None:
    """Wait until the indicator at the top right shows that the data is current."""
    expect(tab.get_by_text("live", exact=True)).to_be_visible()


def expect_group(tab: Page, group: str) -> None:
    """Wait until the table on Overview lists a group."""
    expect(tab.get_by_role("table").get_by_text(group, exact=True)).to_be_visible()
