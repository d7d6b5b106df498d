"""Test that a group that is down cannot be missed: the banner, the tab and the alarm sound."""

import re

import pytest
from playwright.sync_api import Page, expect

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from tests.e2e.browser.accessibility import AXE_SCRIPT
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]
COUNT_TONES = """() => {
  const { start } = OscillatorNode.prototype
  window.tones = 0
  OscillatorNode.prototype.start = function () { window.tones++; start.call(this) }
}"""


def test_group_that_is_down_is_reported_until_it_is_stopped(page: Page, cluster: Cluster) -> None:
    page.evaluate(COUNT_TONES)
    page.get_by_role("link", name="Nodes", exact=True).click()
    banner, icon = page.get_by_role("region", name="Alerts"), page.locator("link[rel=icon]")
    mute = page.get_by_role("button", name="Mute this alarm")
    # A group that needs a stopped group stays blocked, whereas one that fails would be restarted again and again.
    cluster.hasys("stop", "report")
    try:
        cluster.apply(
            group_manifest("mail").replace("spec: {", "spec: {needs: [report], ")
            + address_manifest("10.77.0.109/24", "mail-ip", "mail")
            + application_manifest(["sleep", "infinity"], "mail-app", "mail")
        )
        expect(banner).to_contain_text(re.compile("mail is down.*report.*Next step"))
        expect(page).to_have_title("mail is down · hasys")
        expect(icon).to_have_attribute("href", re.compile("^data:image/svg"))
        assert page.evaluate("tones") == 0
        page.evaluate(AXE_SCRIPT.read_text("utf-8"))
        assert banner.evaluate("banner => axe.run(banner)")["violations"] == []

        page.get_by_role("button", name="Turn on the alarm sound").click()
        expect(mute).to_be_visible()
        banner.get_by_role("link", name="Go to recovery").click()
        page.get_by_role("button", name="Acknowledge").click()
        page.get_by_label("Comment").press("Enter")
        expect(banner).to_contain_text("Being handled by")
        expect(mute).to_have_count(0)
        assert page.evaluate("tones") >= 2  # The first tone is the sample that the toggle plays.

        cluster.hasys("stop", "mail")
        expect(page).to_have_title("hasys")
        expect(icon).to_have_attribute("href", re.compile("mark.svg$"))
    finally:
        cluster.hasys("config", "delete", "group", "mail")
        cluster.hasys("start", "report")
        cluster.wait_running("report")
