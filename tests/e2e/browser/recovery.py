"""Browser flows that recover a group, in either language and with any rights."""

import re
from collections.abc import Callable

from playwright.sync_api import Locator, Page, expect

from tests.e2e.browser.page_texts import button, page_text

TASK_TIMEOUT_MS = 90_000
Approve = Callable[[str], object]
"""A function that runs ``hasys manager approve`` with the given code on a node."""


def confirm(dialog: Locator, language: str, word: str, key: str) -> None:
    """Type the confirmation and click the button ``key``, which must have been disabled until then."""
    expect(button(dialog, language, key)).to_be_disabled()
    dialog.get_by_label(page_text(language, "action.type", word=word)).fill(word)
    button(dialog, language, key).click()


def authorize(
    page: Page,
    language: str,
    result: Locator,
    password: str = "",
    approve: Approve | None = None,
    timeout_ms: int = TASK_TIMEOUT_MS,
) -> None:
    """Wait for ``result``. Meanwhile, enter the password if the page asks for it, and approve the task if told to."""
    prompt = page.get_by_role("dialog", name=page_text(language, "confirm.title"))
    code = page.locator("[data-task-state=WaitingForApproval]").get_by_text(re.compile(r"^hasys manager approve \S+$"))
    goal = code if approve else result
    expect(prompt.or_(goal).first).to_be_visible(timeout=timeout_ms)
    if prompt.is_visible():
        prompt.get_by_label(page_text(language, "login.password"), exact=True).fill(password)
        button(prompt, language, "confirm.confirm").click()
    if approve:
        approve(code.inner_text().split()[-1])
    expect(result).to_be_visible(timeout=timeout_ms)


def finish_task(
    page: Page, language: str, password: str = "", approve: Approve | None = None, state: str = "Succeeded"
) -> str:
    """Wait until the task that was just requested ends in ``state``, close its dialog and return the dialog's text."""
    ended = page.locator("[data-task-state]:not([data-task-state=WaitingForApproval], [data-task-state=Running])")
    authorize(page, language, ended, password, approve)
    text = ended.inner_text()
    assert ended.get_attribute("data-task-state") == state, text
    button(ended, language, "action.close").click()
    return text


def rescue_group(
    page: Page, language: str, group: str, node: str, *, password: str = "", approve: Approve | None = None
) -> None:
    """Run ``group`` on ``node`` without a majority, and wait until the page shows that it serves.

    The page must show the group or its cluster, and the other members must be off. ``password`` is entered if the
    manager asks for it. ``approve`` is needed unless the user is an administrator under the ceiling ``admin``.
    """
    main = page.get_by_role("main")
    main.get_by_role("link", name=page_text(language, "quorum.open")).last.click(timeout=TASK_TIMEOUT_MS)
    row = main.get_by_role("listitem", name=group, exact=True)
    button(row, language, "recovery.override").click()
    dialog = page.get_by_role("dialog", name=page_text(language, "recovery.overrideTitle", group=group, node=node))
    # The remaining member notices each of the others separately, and this statement stays until it has.
    pending = page_text(language, "recovery.noMajority", group=group, node=node)
    expect(dialog.get_by_role("checkbox").first).to_be_visible()
    expect(dialog.get_by_label(pending)).to_have_count(0)
    for statement in dialog.get_by_role("checkbox").all():
        statement.check()
    confirm(dialog, language, group, "recovery.override")
    finish_task(page, language, password, approve)
    expect(row).to_contain_text(page_text(language, "recovery.overridden", node=node), timeout=TASK_TIMEOUT_MS)
