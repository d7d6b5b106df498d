"""Test reading and accepting a difference between the nodes on a group's page."""

import pytest
from playwright.sync_api import Page, expect

from hasys.lab.cluster import group_of
from tests.e2e.browser.navigation import visit
from tests.e2e.comparison.example_application import INSTALL, KEY, MANIFEST
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@pytest.mark.deep
@proves("J6")
def test_difference_is_shown_before_a_move_and_can_be_accepted(page: Page, cluster: Cluster) -> None:
    for node, address in (("n1", "0.0.0.0"), ("n2", "127.0.0.1")):
        cluster.machine(node).run("sh", "-c", INSTALL, "install", address, "secret")
    cluster.apply(MANIFEST)
    try:
        cluster.wait(lambda status: group_of(status, "shop").get("onlyDifferences"), 60, "the difference")
        visit(page, "/clusters/demo/groups/shop")
        row = page.get_by_role("region", name="Differences from the Active").get_by_role("listitem").first
        expect(row).to_contain_text([f"n2: Breaking{KEY}bind-address 127.0.0.1 on n2, 0.0.0.0 on n1"])

        page.get_by_role("button", name="Switch over").click()
        expect(page.get_by_role("dialog").get_by_text("The service may not work on n2")).to_be_visible()
        page.keyboard.press("Escape")

        row.get_by_role("button", name="Accept", exact=True).click()
        row.get_by_label("Reason").fill("n2 is behind a proxy")
        row.get_by_role("button", name="Accept as intended").click()
        expect(row).to_contain_text("n2 is behind a proxy")
        cluster.wait_redundant("shop")

        row.get_by_role("button", name="Revoke acceptance").click()
        expect(row).to_contain_text("n2: Breaking")
    finally:
        cluster.hasys("config", "delete", "group", "shop")
        for node in ("n1", "n2"):
            cluster.machine(node).run("umount", "--lazy", "/opt")
