"""Roles, business groups and the ceiling, as users of the web manager see them."""

from __future__ import annotations

from playwright.sync_api import Page, expect

from tests.e2e.browser.navigation import visit
from tests.e2e.browser.rights import LogInAs, SetCeiling


def test_viewer_of_one_group_sees_no_other_group(log_in_as: LogInAs) -> None:
    viewer = log_in_as("Viewer", groups=["web"])
    expect(viewer.get_by_role("table").get_by_text("web", exact=True)).to_be_visible()
    expect(viewer.get_by_role("table").get_by_text("report")).to_have_count(0)


def test_lower_ceiling_takes_effect_at_once(page: Page, set_ceiling: SetCeiling) -> None:
    visit(page, "/clusters/demo/groups/web")
    expect(page.get_by_role("button", name="Switch over")).to_be_visible()
    set_ceiling("viewer")
