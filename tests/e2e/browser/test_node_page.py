"""Test the jobs on the page of a node that change nothing."""

import json

import pytest
from playwright.sync_api import Page, expect

from tests.e2e.browser.navigation import visit
from tests.e2e.browser.servers import click, open_nodes, wait_for
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def test_page_of_a_node_shows_its_certificate_and_its_log(page: Page) -> None:
    open_nodes(page, "en", "n2")
    expect(page.get_by_role("region", name="Administration")).to_contain_text("valid until")
    click(page, "en", "servers.log")
    wait_for(page, "en", page.locator("[data-task-state=Succeeded]"))
    expect(page.get_by_role("log").first).to_contain_text("hasys.store")


@pytest.mark.deep
def test_command_runs_on_the_node_as_the_chosen_user(page: Page) -> None:
    open_nodes(page, "en", "n2")
    click(page, "en", "servers.run")
    page.get_by_label("Shell command").fill('echo "$(id -un)@$(hostname)"')
    page.get_by_label("Run as user").fill("nobody")
    page.keyboard.press("Enter")
    wait_for(page, "en", page.locator("[data-task-state=Succeeded]"))
    expect(page.get_by_role("log").first).to_contain_text("nobody@n2")


@pytest.mark.deep
def test_monitor_is_limited_to_a_node_in_its_form(page: Page, cluster: Cluster) -> None:
    visit(page, "/clusters/demo/groups/report/settings?tab=monitors")
    page.get_by_role("button", name="Add", exact=True).click()
    page.get_by_label("URL").fill("http://127.0.0.1:1/")
    page.get_by_label("Only on these nodes").first.fill("n1")
    page.keyboard.press("Enter")
    page.keyboard.press("Tab")
    page.get_by_role("button", name="Review and save").click()
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_text("0 unsaved changes")).to_be_visible()
    assert json.loads(cluster.hasys("config", "get", "monitor", "monitor", "-g", "report", "-o", "json"))["spec"][
        "nodes"
    ] == ["n1"]
    cluster.hasys("config", "delete", "monitor", "monitor", "-g", "report")
