"""The clicks that protect a running service in the manager and remove the protection again, in either language."""

import re
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from playwright.sync_api import Browser, Locator, Page, expect

from hasys.lab.playground import Playground
from tests.e2e.browser.conftest import UI_TIMEOUT_MS
from tests.e2e.browser.page_texts import page_text
from tests.support.lab.instrumented import Cluster

TASK_TIMEOUT_MS = 240_000
"""The time within which a task must end. It allows for a database that starts on a busy machine."""

Approve = Callable[[str], object]
"""Runs ``hasys manager approve`` with the code that it is given."""


@contextmanager
def open_manager(browser: Browser, cluster: Cluster, language: str) -> Iterator[Page]:
    playground = Playground(cluster.lab, cluster, cluster.lab.http_probe("10.77.0.199", 80), "")
    stop = threading.Event()
    thread = threading.Thread(target=playground.play, args=(stop.is_set,))
    thread.start()
    expect.set_options(timeout=UI_TIMEOUT_MS)
    try:
        with browser.new_context(ignore_https_errors=True, locale=language, reduced_motion="reduce") as context:
            page = context.new_page()
            page.set_viewport_size({"width": 1440, "height": 900})
            page.goto(re.sub(r"//[^:]+:", "//127.0.0.1:", playground.url), timeout=120_000)
            page.get_by_role("navigation").first.wait_for()  # The link has logged the user in.
            yield page
    finally:
        stop.set()
        thread.join()
        playground.close()


def click(scope: Page | Locator, language: str, key: str) -> None:
    scope.get_by_role("button", name=page_text(language, key), exact=True).click()


def approve_task(page: Page, approve: Approve) -> None:
    """Approve the task whose code the dialog shows."""
    approve(page.get_by_text(re.compile(r"hasys manager approve \w+")).inner_text().split()[-1])


def finish_task(
    page: Page,
    language: str,
    approve: Approve | None = None,
    state: str = "Succeeded",
    *,
    timeout_ms: int = TASK_TIMEOUT_MS,
) -> str:
    """Wait until the task in the dialog ends in ``state``, close the dialog, and return its text."""
    if approve is not None:
        approve_task(page, approve)
    dialog = page.locator("[data-task-state]")
    expect(dialog).not_to_have_attribute(
        "data-task-state", re.compile("WaitingForApproval|Running"), timeout=timeout_ms
    )
    text = dialog.inner_text()
    assert dialog.get_attribute("data-task-state") == state, text
    click(dialog, language, "action.close")
    return text


def describe_service(page: Page, language: str, *, node: str, unit: str, address: str, name: str) -> None:
    """Open New service as an administrator, pick a running service, and enter its display name and address."""
    page.get_by_role("navigation").get_by_role("link", name=page_text(language, "menu.new")).click()
    page.get_by_role("radio", name=node, exact=True).check()
    page.get_by_role("radio", name=unit, exact=True).check(timeout=TASK_TIMEOUT_MS)
    page.get_by_label(page_text(language, "settings.displayName")).fill(name)
    page.get_by_label(page_text(language, "protect.address"), exact=True).fill(address)


def wait_for_proposal(page: Page, language: str) -> Locator:
    """Return the panel with the proposal. Fail at once if the page reports obstacles instead."""
    proposal = page.get_by_role("region", name=page_text(language, "proposal.title"), exact=True)
    obstacles = page.get_by_role("alert").filter(has_text=page_text(language, "proposal.obstacles"))
    expect(proposal.or_(obstacles)).to_be_visible(timeout=TASK_TIMEOUT_MS)
    assert not obstacles.count(), obstacles.inner_text()
    return proposal


def protect_service(
    page: Page,
    language: str,
    *,
    address: str,
    node: str = "n1",
    unit: str = "mariadb.service",
    name: str = "mariadb",
    data_directory: str = "/var/lib/mysql",
) -> str:
    """Protect a running service as an administrator, end on its group's page, and return the group's technical name.

    ``name`` is the display name. The caller answers a request for the password, with ``page.add_locator_handler``.
    """
    describe_service(page, language, node=node, unit=unit, address=address, name=name)
    group = page.get_by_label(page_text(language, "settings.technicalName")).input_value()
    click(page, language, "proposal.preview")
    expect(wait_for_proposal(page, language)).to_contain_text(data_directory)
    click(page, language, "protect.start")
    finish_task(page, language)
    expect(page.get_by_role("heading", level=1, name=name)).to_be_visible()
    return group


def unprotect_service(page: Page, language: str, group: str, approve: Approve | None = None) -> None:
    """Remove the protection of the group whose settings the page shows."""
    page.get_by_role("tab", name=page_text(language, "settings.tab_remove")).click()
    click(page, language, "settings.unprotect")
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("textbox").fill(group)
    click(dialog, language, "settings.unprotect")
    finish_task(page, language, approve)
