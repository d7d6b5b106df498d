"""Test that a new user can view, move, break and repair a service without reading the manual."""

import re
import sys

import pytest
from playwright.sync_api import BrowserContext, Page, expect

from tests.e2e.browser.accessibility import AXE_SCRIPT
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]
PAGES = (
    "/", "/nodes", "/events", "/moves", "/availability", "/notifications", "/clusters/demo",
    "/clusters/demo/groups/web", "/clusters/demo/nodes/n1", "/clusters/demo/groups/web/settings",
    "/clusters/demo/groups/web/flow", "/clusters/demo/settings", "/new", "/new?way=import", "/new?way=module",
    "/monitoring", "/side",
)  # fmt: skip

DIALOG_PAGE = "/clusters/demo/groups/web?dialog"
"""A group's page with a confirmation dialog open."""
MOVE_LABELS = {"en": "Switch over", "ko": "수동 절체"}
DYING_COMMAND = """
import asyncio, os, sys
from hasys.api.client import Client, load_context
from hasys.workflows.tracking import track_command

async def main():
    async with Client(load_context(sys.argv[1])) as client:
        async with track_command(client, "all.groups", "hasys apply", "hasys apply moved.yaml"):
            os._exit(0)

asyncio.run(main())
"""


@proves("F2")
def test_overview_shows_failover_and_recovery_live_after_a_power_loss(page: Page, cluster: Cluster) -> None:
    active = cluster.wait_redundant("web")
    page.get_by_role("button", name=f"Power off {active}").click()
    expect(page.get_by_text("Longest outage since the power-off")).to_be_visible()
    standby = {"n1": "n2", "n2": "n1"}[active]
    row = page.get_by_role("row").filter(has_text="10.77.0.100")
    expect(row).to_contain_text(standby)
    expect(row).to_contain_text("Not redundant")
    banner = page.get_by_role("region", name="Alerts").locator("[data-level]")
    story = f"{active} is down since .*web failed over to {standby} in .* and is running. It has no Standby"
    expect(banner).to_have_text([re.compile(story)])
    expect(row).to_contain_text(f"No standby until {active} is back")
    page.get_by_role("button", name=f"Power on {active}").click()
    expect(row).to_contain_text("Healthy", timeout=60_000)
    assert cluster.wait_redundant("web") == standby


def test_views_of_the_overview_share_the_search_and_the_menu_entry(page: Page) -> None:
    page.get_by_role("searchbox").fill("report")
    expect(page).to_have_url(re.compile("find=report"))
    for view, path, row in (("Nodes", "nodes", "n2"), ("Clusters", "clusters", "demo"), ("Groups", "", "report")):
        page.get_by_role("list", name="Views").get_by_role("link", name=view).click()
        expect(page).to_have_url(re.compile(rf"/{path}\?find=report$"))
        expect(page.get_by_role("table").locator("a.name")).to_have_text([row])
        expect(page.get_by_role("navigation").locator("[aria-current=page]")).to_have_text("Overview")


def test_interrupted_command_is_named_after_a_power_loss_of_all_members(page: Page, cluster: Cluster) -> None:
    cluster.lab.client.run(sys.executable, "-c", DYING_COMMAND, str(cluster.client_settings), timeout=60)
    for name in cluster.members:
        cluster.lab.power_off(name)
    cluster.restore()
    notice = page.get_by_role("alert").filter(has_text="did not finish")
    expect(notice).to_contain_text("hasys apply moved.yaml", timeout=60_000)
    cluster.wait_redundant("web")
    cluster.wait_running("report")
    page.get_by_role("table").get_by_text("web", exact=True).click()
    expect(page.get_by_role("button", name="Switch over")).to_be_visible()
    expect(notice).to_contain_text("hasys cancel unfinished-all.groups")
    cluster.hasys("cancel", "unfinished-all.groups")
    expect(notice).to_be_hidden()


@proves("F3", "F4")
def test_switchover_from_the_group_page_shows_the_new_active_node(page: Page, cluster: Cluster) -> None:
    active = cluster.wait_redundant("web")
    page.get_by_role("table").get_by_text("web", exact=True).click()
    # An earlier test may have ended with a takeover, whose adoption does not date the start.
    expect(
        page.get_by_text(re.compile(rf"web (has been running on {active} since|is running on {active}\. If)"))
    ).to_be_visible()
    page.get_by_role("button", name="Switch over").click()
    page.get_by_role("dialog").get_by_role("button", name="Switch over").click()
    standby = {"n1": "n2", "n2": "n1"}[active]
    expect(page.get_by_role("dialog").get_by_text("Done")).to_be_visible()
    page.keyboard.press("Escape")
    expect(page.get_by_text(re.compile(f"web has been running on {standby} since"))).to_be_visible()
    assert cluster.wait_running("web") == standby


@proves("F14")
@pytest.mark.parametrize(
    ("language", "theme", "paths"),
    [
        pytest.param("en", "light", (*PAGES[::2], DIALOG_PAGE), id="en-light"),
        pytest.param("ko", "dark", PAGES[1::2], id="ko-dark"),
        pytest.param("en", "dark", (*PAGES, DIALOG_PAGE), id="en-dark-all", marks=pytest.mark.deep),
        pytest.param("ko", "light", (*PAGES, DIALOG_PAGE), id="ko-light-all", marks=pytest.mark.deep),
    ],
)
def test_pages_have_no_accessibility_violations_and_make_no_external_requests(
    context: BrowserContext, page: Page, external_requests: list[str], language: str, theme: str, paths: tuple[str, ...]
) -> None:
    page.emulate_media(color_scheme=theme)
    script, violations = AXE_SCRIPT.read_text("utf-8"), dict[str, str]()
    for path in paths:
        page.goto(re.sub(r"(https://[^/]+).*", rf"\1{path}", page.url))
        expect(page.get_by_role("main").get_by_role("heading").first).to_be_visible()
        if path == DIALOG_PAGE:
            page.get_by_role("button", name=MOVE_LABELS[language]).click()
            expect(page.get_by_role("dialog")).to_be_visible()
        page.evaluate(script)
        result = page.evaluate("axe.run()")
        violations |= {
            f"{violation['id']}: {node['html'][:200]}": path
            for violation in result["violations"]
            for node in violation["nodes"]
        }
    assert not violations, "\n".join(f"{path}  {description}" for description, path in violations.items())
    assert not external_requests
