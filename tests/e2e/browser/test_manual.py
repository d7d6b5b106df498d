"""Capture the screenshots in the manual from the real interface. ``make pictures`` regenerates them."""

import os

import pytest
from playwright.sync_api import Browser, Page, expect

from hasys.lab.cluster import application_manifest
from tests import ROOT
from tests.e2e.browser.conftest import PORT, VIP
from tests.e2e.browser.demo_manager import run_manager
from tests.e2e.browser.page_texts import page_text
from tests.support.lab import replicated_directory
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.pair import start_pair

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(600),
    pytest.mark.skipif("HASYS_PICTURES" not in os.environ, reason="make pictures"),
]
SCREENSHOT_DIR = ROOT / "docs/images"
HIDE_DEMO = "section[aria-label='Demo'], section[aria-label='데모'] { display: none }"
LOCALES = {"en": "en-US", "ko": "ko-KR"}
WIDTH = 1280
WAIT_SECONDS = 120


def open_group(browser: Browser, link: str, language: str) -> Page:
    page = browser.new_page(
        ignore_https_errors=True,
        locale=LOCALES[language],
        viewport={"width": WIDTH, "height": 900},
        reduced_motion="reduce",
    )
    page.set_default_timeout(WAIT_SECONDS * 1000)
    page.goto(link)
    page.get_by_role("table").get_by_text("shop", exact=True).click()
    page.add_style_tag(content=HIDE_DEMO)
    expect(page.get_by_role("figure").first).to_contain_text(page_text(language, "picture.inSync"))
    return page


def capture_group(page: Page, name: str) -> None:
    """Save the page down to the end of the group's picture."""
    figure = page.get_by_role("figure").first
    # The details describe the host of the lab.
    figure.locator("details").evaluate_all("all => all.forEach(details => details.open = false)")
    bottom = figure.evaluate("figure => figure.getBoundingClientRect().bottom + scrollY")
    page.set_viewport_size({"width": WIDTH, "height": round(bottom) + 12})
    page.screenshot(path=SCREENSHOT_DIR / f"{name}.png")


def capture_overview(page: Page, language: str) -> None:
    page.get_by_role("navigation").get_by_role("link", name=page_text(language, "menu.overview")).click()
    page.set_viewport_size({"width": WIDTH, "height": 800})
    expect(page.get_by_role("table").get_by_text(VIP)).to_be_visible()
    expect(page.locator("li[data-grade]").first).to_be_visible()
    page.mouse.move(0, 0)
    page.screenshot(path=SCREENSHOT_DIR / f"overview-{language}.png")


def test_capture_two_servers_before_and_after_a_failover(browser: Browser) -> None:
    expect.set_options(timeout=WAIT_SECONDS * 1000)
    with lab_or_skip() as lab:
        cluster = start_pair(lab)
        replicated_directory.mount_node_disks(cluster)
        server = application_manifest(["python3", "-m", "http.server", str(PORT)], "shop-web", "shop")
        cluster.apply(replicated_directory.manifest(VIP) + server)
        assert cluster.wait_redundant("shop", WAIT_SECONDS) == "n1"
        with run_manager(cluster, VIP, PORT) as link:
            pages = {language: open_group(browser, link, language) for language in LOCALES}
            for language, page in pages.items():
                capture_group(page, f"group-{language}")

            lab.power_off("n1")
            for language, page in pages.items():
                expect(page.locator("[data-level=warning]")).to_contain_text(page_text(language, "alert.noStandby"))
                expect(page.locator("[data-level=warning]")).to_contain_text(page_text(language, "alert.timeline"))
                expect(page.get_by_role("figure").first).to_contain_text(page_text(language, "picture.notNeeded"))
                capture_group(page, f"failover-{language}")
                capture_overview(page, language)
                page.close()
