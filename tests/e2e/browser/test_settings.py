"""Test changing settings and creating a service in the browser, without knowledge of manifests."""

from __future__ import annotations

import re

import pytest
from playwright.sync_api import Page, expect

from hasys.lab.cluster import address_manifest, group_manifest
from tests.e2e.browser.navigation import visit
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster
from tests.support.messages import english

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@proves("F12")
def test_wizard_creates_a_service_that_runs_and_can_be_moved(page: Page, cluster: Cluster) -> None:
    visit(page, "/new")
    page.get_by_label("Name").fill("notes")
    page.get_by_text("Program", exact=True).click()
    page.get_by_label("Command").fill("sleep infinity")
    page.get_by_label("Address").fill("10.77.0.150")
    page.get_by_role("button", name="Review and save").click()
    expect(
        page.get_by_text(english("format.prefix_missing", text="'10.77.0.150'", address="10.77.0.150", length=24)).first
    ).to_be_visible()
    page.get_by_label("Address").fill("10.77.0.150/24")
    page.get_by_role("button", name="Review and save").click()
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_text(re.compile("The service is running on n[12]"))).to_be_visible()
    expect(page.get_by_role("button", name="Switch over")).to_be_visible()
    cluster.wait_running("notes")


@proves("F11")
def test_dependency_editor_rejects_a_cycle_and_removes_an_edge_without_restart(page: Page, cluster: Cluster) -> None:
    visit(page, "/clusters/demo/groups/report/flow")
    arrows = page.locator(".react-flow__edge")
    expect(arrows).to_have_count(1)
    page.locator("[data-id=report-app] .source").drag_to(page.locator("[data-id=report-ip] .target"))
    expect(page.get_by_text("0 unsaved changes")).to_be_visible()
    arrows.click(force=True)
    page.keyboard.press("Delete")
    expect(arrows).to_have_count(0)
    page.get_by_role("button", name="Review and save").click()
    expect(page.get_by_text("No running resources are interrupted")).to_be_visible()
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_text("0 unsaved changes")).to_be_visible()
    expect(arrows).to_have_count(0)
    assert cluster.wait_running("report") == "n2"


@proves("F12")
def test_editor_role_gets_a_command_for_cluster_settings_and_sees_it_applied(page: Page, cluster: Cluster) -> None:
    role = "apiVersion: hasys/v1\nkind: Access\nmetadata: {{name: demo}}\nspec: {{person: demo, role: {}}}\n"
    cluster.apply(role.format("Editor"))
    try:
        visit(page, "/clusters/demo/settings")
        field = page.get_by_label("Leader fallback")
        before = field.input_value()
        field.fill("425ms")
        page.get_by_role("button", name="Review and save").click()
        command = page.get_by_role("dialog").locator("pre")
        expect(command).to_contain_text("leaderFallback: 425ms")
        cluster.apply(command.inner_text().partition("'END'\n")[2].removesuffix("END"))
        expect(page.get_by_text("0 unsaved changes")).to_be_visible()
        page.get_by_role("button", name="Revert in form").first.click()
        expect(field).to_have_value(before)
    finally:
        cluster.apply(role.format("Administrator"))


@proves("F5")
def test_acknowledged_problem_needs_no_attention_until_it_is_withdrawn(page: Page, cluster: Cluster) -> None:
    """The problem is that group ``report`` has no second node."""
    visit(page, "/clusters/demo/groups/report")
    page.get_by_role("button", name="Acknowledge").click()
    page.get_by_label("Comment").fill("a server comes on Monday")
    page.keyboard.press("Enter")
    acknowledgment = page.get_by_role("button", name="demo: a server comes on Monday")
    expect(acknowledgment).to_be_visible()
    visit(page, "/")
    expect(page.get_by_role("button", name="1 Acknowledged")).to_be_visible()
    visit(page, "/clusters/demo/groups/report")
    acknowledgment.click()
    page.get_by_role("button", name="Withdraw").click()
    expect(page.get_by_role("main").get_by_role("button", name="Acknowledge")).to_be_visible()


def test_module_form_prints_an_install_command_and_shows_the_resulting_group(page: Page, cluster: Cluster) -> None:
    visit(page, "/new?way=module")
    page.get_by_placeholder("Select a module").click()
    page.get_by_role("option", name="MariaDB or MySQL").click()
    preview = page.get_by_role("button", name="Preview")
    preview.click()
    expect(page.get_by_text(english("module_parameter.required"))).to_be_visible()
    page.get_by_label("Virtual IP (an unused address)").fill("10.77.0.120/24")
    preview.click()
    expect(page.get_by_text("hasys module install mariadb --group mariadb --node n1 --node n2")).to_be_visible()
    page.get_by_label("Service name").fill("mariadb.service")
    page.get_by_label("Data directory").fill("/var/lib/mysql")
    page.get_by_label("Socket path").fill("/run/mysqld/mysqld.sock")
    page.get_by_label("Port", exact=True).fill("3306")
    page.get_by_label("Configuration directory", exact=True).fill("/etc/mysql")
    preview.click()
    expect(page.get_by_text("systemctl disable --now mariadb.service")).to_be_visible()
    page.get_by_role("button", name="Review and save").click()
    expect(page.get_by_text("mariadb-data Replicated directory")).to_be_visible()
    page.keyboard.press("Escape")
    cluster.apply(group_manifest("mariadb") + address_manifest("10.77.0.120/24", "mariadb-ip", "mariadb"))
    expect(page.get_by_text(re.compile("The service is running on n[12]"))).to_be_visible()
