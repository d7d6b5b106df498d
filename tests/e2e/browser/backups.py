"""The clicks that set up, take and restore backups in the manager, in either language and with any rights."""

import time
from dataclasses import dataclass, field

from playwright.sync_api import Locator, Page, expect

from tests.e2e.browser.accessibility import AXE_SCRIPT
from tests.e2e.browser.page_checks import find_faults
from tests.e2e.browser.page_texts import button, page_text
from tests.e2e.browser.protecting import TASK_TIMEOUT_MS
from tests.e2e.browser.recovery import Approve, authorize, confirm, finish_task
from tests.e2e.browser.rights import PASSWORD


@dataclass
class BackupsPage:
    """The pages about the backups of one group."""

    page: Page
    language: str
    group: str
    approve: Approve | None = None
    faults: list[str] = field(default_factory=list)

    @property
    def main(self) -> Locator:
        return self.page.get_by_role("main")

    @property
    def form(self) -> Locator:
        return self.page.locator("form").last

    def text(self, key: str, /, **values: str) -> str:
        return page_text(self.language, key, group=self.group, **values)

    def input(self, key: str, /, **values: str) -> Locator:
        return self.page.locator("form").get_by_label(self.text(key, **values), exact=True).first

    def click(self, key: str) -> None:
        button(self.main, self.language, key).first.click()

    def follow(self, key: str) -> None:
        self.page.get_by_role("link", name=self.text(key), exact=True).first.click()

    def inspect(self, name: str) -> None:
        """Add the faults in the layout, translation and accessibility of what the page shows to ``faults``."""
        faults = list(find_faults(self.page, f"backups-{name}", self.language))
        self.page.evaluate(AXE_SCRIPT.read_text("utf-8"))
        report = self.page.evaluate("axe.run(document.querySelector('[role=dialog] form') ?? 'main')")
        faults += [f"{item['id']}: {node['html']}" for item in report["violations"] for node in item["nodes"]]
        print(name, *faults, sep="\n")
        self.faults += faults

    def wait_for(self, result: Locator) -> None:
        """Wait for the result of a task that opens no dialog unless it fails."""
        failure = self.page.locator("[data-task-state=Failed]")
        authorize(self.page, self.language, result.or_(failure), PASSWORD, self.approve, TASK_TIMEOUT_MS)
        assert not failure.count(), failure.inner_text()

    def show_plan(self) -> str:
        button(self.form, self.language, "data.plan").click()
        self.wait_for(plan := self.form.get_by_role("status"))
        print(text := plan.inner_text(), flush=True)
        return text

    def submit(self, key: str, *, is_dangerous: bool = False, state: str = "Succeeded") -> str:
        if is_dangerous:
            confirm(self.form, self.language, self.group, key)
        else:
            button(self.form, self.language, key).click()
        return self.finish(state)

    def finish(self, state: str = "Succeeded") -> str:
        authorize(self.page, self.language, self.page.locator("[data-task-state]"), PASSWORD, self.approve)
        expect(button(self.page, self.language, "tasks.withdraw")).to_have_count(0, timeout=TASK_TIMEOUT_MS)
        expect(self.page.locator("[data-task-state=Running]")).to_have_count(0, timeout=2 * TASK_TIMEOUT_MS)
        output = finish_task(self.page, self.language, state=state)
        print(time.strftime("%T"), output, flush=True)
        return output

    def plan_setup(self, repository: str, passphrase: str = "") -> str:
        """Accept the offer on the group's page, show the plan, and return the passphrase."""
        self.follow("data.setUp")
        self.input("data.repository").fill(repository)
        if passphrase:
            self.input("data.ownPassphrase").check()
            self.input("backup.passphrase").fill(passphrase)
        else:
            passphrase = self.input("backup.passphrase").locator("pre").inner_text()
        expect(button(self.form, self.language, "data.plan")).to_be_disabled()
        self.input("data.passphraseSaved").check()
        assert repository in self.show_plan()
        return passphrase

    def back_up(self) -> None:
        self.click("repair.backup")
        self.finish()

    def follow_alert(self) -> None:
        """Go from the banner about a mass change to the list of backups."""
        self.follow("menu.backups")
        expect(self.main).to_contain_text(self.text("alert.massChange"))
        self.follow("data.open")
        expect(self.main.get_by_role("table").first).to_contain_text(self.text("data.beforeChange"))

    def restore_before_change(self) -> None:
        self.click("data.restoreBefore")
        self.show_plan()
        self.submit("data.restore", is_dangerous=True)
        expect(button(self.main, self.language, "data.undo")).to_be_visible()
        expect(self.main).not_to_contain_text(self.text("data.massChangeTitle"))

    def open_repository(self, repository: str, passphrase: str) -> None:
        self.follow("menu.backups")
        self.follow("data.fromRepository")
        self.input("data.repository").fill(repository)
        self.input("backup.passphrase").fill(passphrase)
        self.click("data.listBackups")
