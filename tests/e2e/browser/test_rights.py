"""Roles, business groups and the ceiling, as users of the web manager see them."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.e2e.browser.navigation import visit
from tests.e2e.browser.rights import LogInAs, SetCeiling
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@pytest.fixture(autouse=True)
def restore_rights(cluster: Cluster) -> Iterator[None]:
    """Afterward, restore the labels of the groups and delete the roles that the forms granted."""
    groups = re.sub(r"(?m)^ *resourceVersion:.*\n", "", cluster.hasys("config", "get", "groups", "-o", "yaml"))
    yield
    cluster.apply(groups)
    if granted := re.findall(r"(?m)^lee-\w+", cluster.hasys("config", "get", "access")):
        cluster.hasys("config", "delete", "access", *granted)


def open_dialog(page: Page, region: str, button: str) -> Locator:
    page.get_by_role("region", name=region).get_by_role("button", name=button).click()
    return page.get_by_role("dialog", name=button)


def choose(dialog: Locator, field: str, option: str) -> None:
    dialog.get_by_label(field, exact=True).click()
    dialog.page.get_by_role("option", name=option, exact=True).click()
    dialog.get_by_role("heading").click()  # This closes the list.


def submit(dialog: Locator, button: str) -> None:
    dialog.get_by_role("button", name=button).click()
    expect(dialog).to_be_hidden()


def approve(cluster: Cluster, page: Page) -> None:
    command = page.get_by_text(re.compile(r"^hasys manager approve \w+$")).inner_text()
    cluster.hasys(*command.split()[1:], "--yes", timeout=90)


def group_link(page: Page, name: str) -> Locator:
    return page.get_by_role("table").get_by_role("link", name=name, exact=True)


@proves("F9")
@pytest.mark.deep
def test_role_in_a_business_group_is_granted_and_revoked_by_form(page: Page, log_in_as: LogInAs) -> None:
    lee = log_in_as(None, name="lee")
    expect(lee.get_by_text("Your account lee has no role in the cluster demo.")).to_be_visible()
    visit(page, "/people")
    dialog = open_dialog(page, "Business groups in demo", "Add business group")
    dialog.get_by_label("Name").fill("1공장/Line 2")
    choose(dialog, "Groups", "web")
    submit(dialog, "Save")

    dialog = open_dialog(page, "Roles in demo", "Grant role")
    dialog.get_by_label("Username").first.fill("lee")
    dialog.get_by_role("heading").click()
    dialog.get_by_label("Selected groups or business groups").check()
    expect(dialog.get_by_role("button", name="Grant role")).to_be_disabled()
    choose(dialog, "Business groups", "1공장")
    submit(dialog, "Grant role")
    expect(group_link(lee, "web")).to_be_visible()
    expect(group_link(lee, "report")).to_have_count(0)

    page.get_by_role("button", name="Edit business group 1공장", exact=True).click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill("East")
    choose(dialog, "Groups", "report")
    submit(dialog, "Save")
    expect(page.get_by_role("region", name="Roles in demo")).to_contain_text("business group East")
    expect(group_link(lee, "report")).to_be_visible()
    expect(group_link(lee, "web")).to_be_visible()

    dialog = open_dialog(page, "Roles in demo", "Revoke the role of Administrators")
    expect(dialog.get_by_role("alert")).to_contain_text("lower your own role")
    expect(dialog.get_by_role("button", name="Revoke role")).to_be_disabled()
    submit(dialog, "Cancel")
    submit(open_dialog(page, "Roles in demo", "Revoke the role of lee"), "Revoke role")
    expect(lee.get_by_text("has no role")).to_be_visible()
    page.get_by_role("button", name="Delete business group East", exact=True).click()
    submit(page.get_by_role("dialog"), "Delete")
    expect(page.get_by_text("No business groups yet.")).to_be_visible()


@pytest.mark.deep
def test_each_change_needs_one_approval_below_the_ceiling_admin(
    cluster: Cluster, page: Page, log_in_as: LogInAs, set_ceiling: SetCeiling
) -> None:
    lee = log_in_as(None, name="lee")
    visit(page, "/people")
    set_ceiling("operator")
    expect(page.get_by_text("no user has a higher role than Operator")).to_be_visible()

    def submit_and_approve(dialog: Locator, button: str) -> None:
        dialog.get_by_role("button", name=button).click()
        approve(cluster, page)
        expect(page.get_by_role("dialog")).to_have_count(0)

    page.get_by_role("region", name="Accounts").get_by_role("button", name="Grant role").click()
    submit_and_approve(page.get_by_role("dialog"), "Grant role")
    expect(group_link(lee, "report")).to_be_visible()

    dialog = open_dialog(page, "Business groups in demo", "Add business group")
    dialog.get_by_label("Name").fill("Sales")
    choose(dialog, "Groups", "web")
    submit_and_approve(dialog, "Save")

    dialog = open_dialog(page, "Roles in demo", "Change the role of lee")
    dialog.get_by_label("Selected groups or business groups").check()
    choose(dialog, "Business groups", "Sales")
    submit_and_approve(dialog, "Save")
    expect(group_link(lee, "report")).to_have_count(0)

    submit_and_approve(open_dialog(page, "Roles in demo", "Revoke the role of lee"), "Revoke role")
    expect(lee.get_by_text("has no role")).to_be_visible()


@pytest.mark.deep
def test_viewer_of_one_group_receives_nothing_of_another_group(log_in_as: LogInAs) -> None:
    viewer = log_in_as("Viewer", groups=["web"])
    expect(group_link(viewer, "web")).to_be_visible()
    hidden = re.compile(r"report-(ip|app)|10\.77\.0\.101|[\x06/ ]report\b(?![s ])")
    requests = []
    viewer.on("requestfinished", lambda request: requests.append(request))
    menu = [link.get_attribute("href") or "" for link in viewer.get_by_role("navigation").get_by_role("link").all()]
    menu += [
        link.get_attribute("href") or "" for link in viewer.get_by_role("list", name="Views").get_by_role("link").all()
    ]
    assert "/monitoring" in menu
    details = ["/clusters/demo/nodes/n2", "/clusters/demo/groups/web", "/clusters/demo/groups/web/settings"]
    for path in (*(path for path in menu if not path.startswith("/help")), *details):
        requests.clear()
        visit(viewer, path)
        expect(viewer.get_by_role("heading", level=1)).to_be_visible()
        expect(viewer.get_by_role("img", name="Loading")).to_have_count(0)  # A view loads after its heading.
        viewer.wait_for_function("!document.querySelector('main').innerText.includes('Loading')")
        assert not hidden.search(viewer.get_by_role("main").inner_text()), path
        for request in [request for request in requests if "/api/" in request.url]:
            response = request.response()
            assert response is not None
            assert not hidden.search(response.body().decode("latin-1")), (path, request.url)
