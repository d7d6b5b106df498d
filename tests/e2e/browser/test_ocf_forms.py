"""Test the forms for OCF resources, placement rules and fencing levels, with the agents of resource-agents."""

import re

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.e2e.browser.accessibility import AXE_SCRIPT
from tests.e2e.browser.navigation import visit
from tests.e2e.browser.rights import SetCeiling
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster
from tests.support.messages import pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def assert_accessible(element: Locator) -> None:
    element.page.evaluate(AXE_SCRIPT.read_text("utf-8"))
    violations = element.evaluate("element => axe.run(element)")["violations"]
    assert [(violation["id"], [node["html"] for node in violation["nodes"]]) for violation in violations] == []


def choose_agent(page: Page, resource_type: str) -> Locator:
    """Add an OCF resource to the group ``report``, and return its form."""
    visit(page, "/clusters/demo/groups/report/flow")
    page.get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="OCF resource").click()
    form = page.get_by_role("dialog")
    form.get_by_label("Resource agent").fill(resource_type.lower())
    page.get_by_role("option", name=f"ocf:heartbeat:{resource_type}", exact=True).click()
    return form


def review(page: Page) -> None:
    page.get_by_role("button", name="Done").click()
    page.get_by_role("button", name="Review and save").click()


@proves("K4")
def test_form_has_the_parameters_of_the_agent_and_shows_errors_at_the_field(page: Page, cluster: Cluster) -> None:
    form = choose_agent(page, "symlink")
    link, target = (form.get_by_role("textbox", name=name, exact=True) for name in ("link", "target"))
    expect(link).to_have_attribute("aria-required", "true")
    expect(link).to_have_accessible_description(re.compile("Full path of the symbolic link"))
    link.fill("/run/report-link")
    review(page)
    missing = re.compile(pattern("ocf.missing_parameter", name="target"))
    expect(page.get_by_role("alert")).to_contain_text(missing)
    page.locator("[data-id=report-ocf]").click()
    expect(target).to_have_accessible_description(missing)
    assert_accessible(form)
    target.fill("/srv")
    review(page)
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_text("0 unsaved changes")).to_be_visible()
    try:
        assert "link: /run/report-link" in cluster.hasys("config", "get", "ocf", "report-ocf", "-o", "yaml")
    finally:
        cluster.hasys("config", "delete", "ocf", "report-ocf")
    cluster.wait_running("report")


@pytest.mark.deep
def test_editor_can_choose_an_agent_but_needs_an_approval(page: Page, set_ceiling: SetCeiling) -> None:
    set_ceiling("editor")
    choose_agent(page, "Dummy").get_by_role("textbox", name="fake", exact=True).fill("x")
    review(page)
    expect(page.get_by_role("button", name="Request approval")).to_be_visible()


@pytest.mark.deep
def test_placement_rules_and_fencing_levels_pass_the_review(page: Page) -> None:
    visit(page, "/clusters/demo/groups/report/settings")
    page.get_by_role("switch", name="Placement relative to other groups").click()
    page.get_by_role("combobox", name="Preferably with these groups").click()
    page.get_by_role("option", name="web").click()
    expect(page.get_by_text("The group prefers the node of web.")).to_be_visible()
    page.get_by_role("button", name="Review and save").click()
    expect(page.get_by_role("button", name="Save", exact=True)).to_be_enabled()
    page.get_by_role("button", name="Continue editing").click()
    page.get_by_role("button", name="Discard").click()

    visit(page, "/clusters/demo/settings?tab=fencing")
    page.get_by_role("button", name="Add", exact=True).click()
    page.get_by_role("menuitem", name="n1").click()
    page.get_by_role("button", name="Add: Fencing level").click()
    agents = page.get_by_role("combobox", name="Fence agent")
    expect(agents.first).to_have_value("fence_ipmilan")
    agents.last.fill("fence_apc")
    expect(page.get_by_text("If that fails, fence_apc is tried.")).to_be_visible()
    page.keyboard.press("Tab")
    assert_accessible(page.get_by_role("main"))
    page.get_by_role("button", name="Review and save").click()
    expect(page.get_by_role("button", name="Save", exact=True)).to_be_enabled()
