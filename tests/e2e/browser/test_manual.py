"""Capture the screenshots in the manual from the real interface. ``make pictures`` regenerates them."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest
from playwright.sync_api import BrowserContext, Page, expect

from hasys.lab.cluster import application_manifest
from tests import ROOT
from tests.e2e.browser.conftest import PORT, UI_TIMEOUT_MS, VIP
from tests.e2e.browser.demo_manager import run_manager
from tests.e2e.browser.page_texts import page_text
from tests.support.lab import replicated_directory
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(300),
    pytest.mark.skipif("HASYS_PICTURES" not in os.environ, reason="make pictures"),
    pytest.mark.parametrize("language", ["en", "ko"]),
]
SCREENSHOT_DIR = ROOT / "docs/images"
HIDE_DEMO = "section[aria-label='Demo'], section[aria-label='데모'] { display: none }"


def test_capture_screenshots_for_the_manual(page: Page, language: str) -> None:
    page.set_viewport_size({"width": 1280, "height": 680})
    page.add_style_tag(content=HIDE_DEMO)
    expect(page.get_by_role("table").get_by_text("10.77.0.101")).to_be_visible()
    page.screenshot(path=SCREENSHOT_DIR / f"overview-{language}.png")
    page.get_by_role("table").get_by_text("web", exact=True).click()
    expect(page.get_by_role("heading", name="web")).to_be_visible()
    page.screenshot(path=SCREENSHOT_DIR / f"group-{language}.png")


class TestFailover:
    """The README's picture: the page of a group with replicated data, seconds after its Active has lost power."""

    @pytest.fixture(scope="class")
    @staticmethod
    def url() -> Iterator[str]:
        with lab_or_skip() as lab:
            cluster = Cluster(lab, profile="wan")
            cluster.start()
            cluster.wait_ready(60)
            replicated_directory.mount_node_disks(cluster)
            server = application_manifest(["python3", "-m", "http.server", str(PORT)], "shop-web", "shop")
            cluster.apply(replicated_directory.manifest(VIP) + server)
            assert cluster.wait_redundant("shop", timeout=90) == "n1"
            with run_manager(cluster, VIP, PORT) as link:
                lab.power_off("n1")
                cluster.wait_running("shop", "n2", timeout=90)
                yield link

    def test_capture_failover(self, context: BrowserContext, url: str, language: str) -> None:
        expect.set_options(timeout=UI_TIMEOUT_MS)
        page = context.new_page()
        page.set_viewport_size({"width": 1280, "height": 880})
        page.goto(url)
        page.get_by_role("table").get_by_text("shop", exact=True).click()
        page.add_style_tag(content=HIDE_DEMO)
        expect(page.locator("[data-level=warning]")).to_contain_text(page_text(language, "alert.timeline"))
        expect(page.get_by_role("figure").first).to_contain_text(replicated_directory.PATH)
        page.get_by_role("figure").locator("details[open] summary").click()  # It describes the host of the lab.
        bottom = page.get_by_role("figure").first.evaluate("figure => figure.getBoundingClientRect().bottom")
        page.set_viewport_size({"width": 1280, "height": round(bottom) + 12})
        page.screenshot(path=SCREENSHOT_DIR / f"failover-{language}.png")
