"""Test the side-by-side view of groups and the links from charts to events."""

import re

import pytest
from playwright.sync_api import BrowserContext, Page, expect

from tests.e2e.browser.navigation import visit
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@proves("F8")
def test_side_by_side_view_shows_selected_groups_and_can_be_shared_by_link(page: Page, context: BrowserContext) -> None:
    visit(page, "/side")
    tiles = page.get_by_role("main").get_by_role("listitem").filter(has=page.get_by_role("figure"))
    choice = page.get_by_role("combobox", name="Select groups")
    choice.fill("report")
    page.get_by_role("option", name="demo/report").click()
    expect(tiles).to_have_count(1)
    choice.fill("web")
    page.get_by_role("option", name="demo/web").click()
    expect(tiles).to_have_text([re.compile("report"), re.compile("web.*10.77.0.100")])
    pictures = [page.get_by_role("figure", name=f"Picture of {group}") for group in ("report", "web")]
    for arrangement, axis in (("Horizontal", "x"), ("Vertical", "y")):
        page.get_by_text(arrangement, exact=True).click()
        expect(page.get_by_role("radio", name=arrangement)).to_be_checked()
        first, second = (picture.evaluate("element => element.getBoundingClientRect()") for picture in pictures)
        assert second[axis] >= first["right" if axis == "x" else "bottom"]
    colleague = context.new_page()
    colleague.goto(page.url + "&wall=1")  # Wall mode, for an unattended screen.
    for group in ("report", "web"):
        expect(colleague.get_by_role("link", name=group, exact=True)).to_be_visible()
    lowest = colleague.get_by_role("listitem").filter(has=colleague.get_by_role("figure")).last
    assert lowest.evaluate("element => element.getBoundingClientRect().bottom / innerHeight") > 0.9
    expect(colleague.get_by_role("navigation")).to_have_count(0)


@proves("F3", "F13")
def test_click_on_a_move_above_the_charts_opens_its_events(page: Page, cluster: Cluster) -> None:
    active = cluster.wait_redundant("web")
    cluster.hasys("switchover", "web")
    visit(page, "/clusters/demo/groups/web")
    moves = page.get_by_role("region", name="Event markers").get_by_role("link", name=re.compile(f"move {active} → n"))
    moves.last.click()
    expect(page.get_by_role("heading", name="Events")).to_be_visible()
    expect(page.get_by_text(re.compile(f"web .*from {active} to n")).first).to_be_visible()
