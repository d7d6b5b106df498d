"""Browser flows that patch, add and replace the nodes of the only cluster of a manager, in either language."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from playwright.sync_api import Locator, Page, expect

from hasys.lab.shell import until
from tests.e2e.browser.navigation import open_view
from tests.e2e.browser.page_texts import page_text

TASK_SECONDS = 180.0
PATCH_SECONDS = 900.0
JOIN_COMMAND = re.compile(r"^hasys join \S+$")
RunCommand = Callable[[str], object]
"""A function that runs a command line from the page as root on a machine."""


@dataclass(frozen=True, slots=True)
class Rights:
    """What the user needs to start a task."""

    password: str = ""
    """Entered if the page asks for it."""
    approve: RunCommand | None = None
    """Starts the ``hasys manager approve`` command that the page shows, without waiting for its end."""


NO_RIGHTS = Rights()


def click(page: Page, language: str, key: str, /, **values: str) -> None:
    """Click the button or the link with this text in the page's content."""
    name, main = page_text(language, key, **values), page.get_by_role("main")
    main.get_by_role("button", name=name, exact=True).or_(main.get_by_role("link", name=name, exact=True)).click()


def open_nodes(page: Page, language: str, node: str = "") -> None:
    """Open the list of nodes from the menu, and then the page of ``node`` if it is given."""
    open_view(page, language, "menu.nodes")
    if node:
        page.get_by_role("table").get_by_role("link", name=node, exact=True).click()


def wait_for(
    page: Page,
    language: str,
    goal: Locator,
    rights: Rights = NO_RIGHTS,
    *,
    meanwhile: Callable[[], object] = lambda: None,
    seconds: float = TASK_SECONDS,
) -> None:
    """Wait until ``goal`` is visible. Confirm the password and approve tasks on the way, and call ``meanwhile``."""
    prompt = page.get_by_role("dialog", name=page_text(language, "confirm.title"))
    approval, approved = page.get_by_text(re.compile(r"^hasys manager approve \S+$")), set[str]()

    def advance() -> bool:
        meanwhile()
        if prompt.is_visible():
            prompt.get_by_label(page_text(language, "login.password"), exact=True).fill(rights.password)
            prompt.get_by_role("button", name=page_text(language, "confirm.confirm"), exact=True).click()
            expect(prompt).to_be_hidden()
        for command in set(approval.all_inner_texts()) - approved:
            assert rights.approve is not None, f"the page asks for {command}"
            rights.approve(command)
            approved.add(command)
        return goal.is_visible()

    until(advance, seconds, f"{goal} to appear", every=0.5)


def start_patching(page: Page, language: str, command: str | None = None, reboot: str = "IfNeeded") -> None:
    """Submit the patch form. ``command`` defaults to the suggestion, and ``reboot`` is IfNeeded, Always or Never."""
    open_nodes(page, language)
    click(page, language, "patch.title")
    if command is not None:
        page.get_by_label(page_text(language, "patch.command")).fill(command)
    page.get_by_role("radio", name=page_text(language, f"patch.reboot{reboot}"), exact=True).check()
    click(page, language, "patch.start")
    expect(page.locator("[data-run-state=Finished]")).to_be_hidden()


def patch_all_servers(
    page: Page,
    language: str,
    command: str | None = None,
    reboot: str = "IfNeeded",
    rights: Rights = NO_RIGHTS,
    *,
    meanwhile: Callable[[], object] = lambda: None,
) -> None:
    """Patch every node, and wait until the page reports the end.

    ``meanwhile`` is called repeatedly, for example to power on a lab machine that has shut down for its reboot.
    """
    start_patching(page, language, command, reboot)
    finished = page.get_by_text(page_text(language, "patch.finished"))
    ended = finished.or_(page.locator("[data-run-state=Stopped]")).or_(page.locator("[data-failure]")).first
    wait_for(page, language, ended, rights, meanwhile=meanwhile, seconds=PATCH_SECONDS)
    assert finished.is_visible(), page.get_by_role("main").inner_text()


def add_server(
    page: Page,
    language: str,
    name: str,
    addresses: Sequence[str],
    join: RunCommand,
    rights: Rights = NO_RIGHTS,
    *,
    role: str = "Voter",
    groups: Sequence[str] = (),
) -> None:
    """Add a member. ``join`` runs the displayed command on the new machine."""
    submit_new_server(page, language, name, addresses, role=role, groups=groups)
    join_new_machine(page, language, name, join, rights)


def submit_new_server(
    page: Page, language: str, name: str, addresses: Sequence[str], *, role: str, groups: Sequence[str] = ()
) -> None:
    """Fill in and submit the form that adds a member."""
    describe_new_server(page, language, name, addresses, role=role, groups=groups)
    click(page, language, "servers.add")


def describe_new_server(
    page: Page, language: str, name: str, addresses: Sequence[str], *, role: str, groups: Sequence[str]
) -> None:
    open_nodes(page, language)
    click(page, language, "servers.add")
    _describe_machine(page, language, name, addresses)
    page.locator(f"input[type=radio][value={role}]").check()
    for group in groups:
        page.get_by_role("checkbox", name=group, exact=True).check()


def replace_server(
    page: Page,
    language: str,
    old: str,
    name: str,
    addresses: Sequence[str],
    join: RunCommand,
    rights: Rights = NO_RIGHTS,
) -> None:
    """Replace the member ``old`` with the machine ``name``. ``join`` runs the displayed command on that machine."""
    open_nodes(page, language, old)
    click(page, language, "servers.replace")
    _describe_machine(page, language, name, addresses)
    page.get_by_label(page_text(language, "action.type", word=old)).fill(old)
    click(page, language, "servers.replace")
    join_new_machine(page, language, name, join, rights)


def _describe_machine(page: Page, language: str, name: str, addresses: Sequence[str]) -> None:
    field = page.get_by_label(page_text(language, "servers.name"), exact=True)
    if field.input_value() != name:  # A two-node cluster prescribes the name.
        field.fill(name)
    for number, address in enumerate(addresses, start=1):
        label = page_text(language, "servers.nextAddress" if number > 1 else "servers.address", number=str(number))
        page.get_by_label(label, exact=True).fill(address)


def join_new_machine(page: Page, language: str, name: str, join: RunCommand, rights: Rights) -> None:
    """Run the displayed command with ``join``, and wait until the page reports that the machine is ready."""
    main = page.get_by_role("main")
    command, failure = main.get_by_text(JOIN_COMMAND), main.locator("[data-failure]")
    wait_for(page, language, command.or_(failure).first, rights)
    assert command.is_visible(), main.inner_text()
    join(command.inner_text())
    joined = main.get_by_text(page_text(language, "servers.joined", node=name))
    wait_for(page, language, joined.or_(failure).first, rights)
    assert joined.is_visible(), main.inner_text()
