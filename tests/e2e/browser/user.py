"""A user of an installed manager, in either language and under any ceiling."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from tests.e2e.browser.conftest import UI_TIMEOUT_MS
from tests.e2e.browser.recovery import (
    TASK_TIMEOUT_MS,
    Approve,
    authorize,
    button,
    confirm,
    finish_task,
    page_text,
)
from tests.e2e.browser.rights import PASSWORD
from tests.support.lab import manager as lab_manager
from tests.support.lab.instrumented import Cluster


@dataclass
class User:
    """The manager's administrator at a browser, who has tasks approved if the ceiling is below ``admin``."""

    page: Page
    language: str
    manager: lab_manager.Manager
    cluster: Cluster
    ceiling: str

    def text(self, key: str, /, **values: str) -> str:
        return page_text(self.language, key, **values)

    def log_in(self, path: str) -> None:
        """Log in with a session that has not confirmed its password yet, and open ``path``."""
        self.page.goto(f"https://{self.manager.machine.address()}:{lab_manager.PORT}{path}")
        self.page.locator("input[autocomplete=username]").fill("kim")
        self.page.locator("input[type=password]").fill(PASSWORD)
        self.page.keyboard.press("Enter")
        expect(self.page.locator("input[type=password]")).to_have_count(0)

    def approver(self, node: str) -> Approve | None:
        def approve(code: str) -> None:
            machine = self.cluster.machine(node)
            machine.spawn(*self.cluster.command("manager", "approve", code, "--yes"))

        return None if self.ceiling == "admin" else approve

    def row(self, name: str) -> Locator:
        return self.page.get_by_role("main").get_by_role("listitem", name=name, exact=True)

    def open(self, row: str, key: str) -> Locator:
        """Click a button in a row, and return the dialog that it opens."""
        button(self.row(row), self.language, key).click(timeout=TASK_TIMEOUT_MS)
        return self.page.get_by_role("dialog").first

    def run(self, dialog: Locator, key: str, word: str = "", *, node: str) -> str:
        """Submit a dialog, and return the text of the task after it has succeeded."""
        if word:
            confirm(dialog, self.language, word, key)
        else:
            button(dialog, self.language, key).click()
        return finish_task(self.page, self.language, PASSWORD, self.approver(node))

    def open_action(self, key: str) -> Locator:
        """Choose an action from the group's menu, and return its dialog."""
        button(self.page.get_by_role("main"), self.language, "action.more").click()
        self.page.get_by_role("menuitem", name=self.text(key)).click()
        return self.page.get_by_role("dialog").first

    def run_action(self, dialog: Locator, key: str, word: str, *, node: str) -> None:
        """Confirm an action, which is an operation under the ceiling ``admin`` and otherwise a task."""
        if self.ceiling != "admin":
            self.run(dialog, key, word, node=node)
            return
        confirm(dialog, self.language, word, key)
        self.wait_for_query(dialog.get_by_text(self.text("action.done"), exact=True), node)
        button(dialog, self.language, "action.close").last.click()

    def wait_for_query(self, result: Locator, node: str) -> None:
        authorize(self.page, self.language, result, PASSWORD, self.approver(node))


StartUser = Callable[[Cluster, str, str], User]


@pytest.fixture
def start_user(browser: Browser) -> Iterator[StartUser]:
    """Yield a function that starts a manager with a ceiling, and a browser on the lab's client machine."""

    def start(cluster: Cluster, ceiling: str, language: str) -> User:
        manager = lab_manager.Manager(cluster, ceiling=ceiling)
        program = cluster.lab.record.data / "chromium"
        command = f"ip netns exec {cluster.lab.client.netns} {shutil.which('chromium-headless-shell')}"
        program.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        program.chmod(0o755)
        client_browser = cleanup.enter_context(browser.browser_type.launch(executable_path=program))
        page = client_browser.new_page(
            ignore_https_errors=True, locale=language, timezone_id="Asia/Seoul", reduced_motion="reduce"
        )
        page.set_default_timeout(UI_TIMEOUT_MS)
        expect.set_options(timeout=UI_TIMEOUT_MS)
        return User(page, language, manager, cluster, ceiling)

    with ExitStack() as cleanup:
        yield start
