"""Test starting a drill from a group's page and reading its result there."""

import re

import pytest
from playwright.sync_api import Page, expect

from tests.e2e.browser.navigation import visit
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]
DRILL_TIMEOUT_MS = 120_000
"""The time allowed for a drill on a busy machine."""


@pytest.mark.deep
@proves("A25")
def test_drill_starts_from_a_button_and_its_result_stays_on_the_group_page(page: Page, cluster: Cluster) -> None:
    active = cluster.wait_redundant("web")
    standby = next(node for node in cluster.nodes if node != active)
    visit(page, "/clusters/demo/groups/web")
    panel = page.get_by_role("region", name="Failover drill")
    panel.get_by_role("button", name="Run now").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_role("button", name="Run drill").click()
    expect(dialog.get_by_text(f"The drill of web passed on {standby}.")).to_be_visible(timeout=DRILL_TIMEOUT_MS)
    expect(dialog.get_by_role("listitem").filter(has_text="web-ip")).to_be_visible()
    dialog.get_by_role("button", name="Close").last.click()
    expect(panel.get_by_text(re.compile(f"The last drill passed on {standby} at .* Startup took"))).to_be_visible()
    assert cluster.wait_redundant("web") == active, "the group must keep serving on the same node"
