"""Capture the screenshots in the manual from the real interface. ``make pictures`` regenerates them."""

from __future__ import annotations

import os

import pytest
from playwright.sync_api import Page, expect

from tests import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]
SCREENSHOT_DIR = ROOT / "docs/images"


@pytest.mark.skipif("HASYS_PICTURES" not in os.environ, reason="make pictures")
@pytest.mark.parametrize("language", ["en", "ko"])
def test_capture_screenshots_for_the_manual(page: Page, language: str) -> None:
    page.set_viewport_size({"width": 1280, "height": 680})
    page.add_style_tag(content="section[aria-label='Demo'], section[aria-label='데모'] { display: none }")
    expect(page.get_by_text("10.77.0.101")).to_be_visible()
    page.screenshot(path=SCREENSHOT_DIR / f"overview-{language}.png")
    page.get_by_role("table").get_by_text("web", exact=True).click()
    expect(page.get_by_role("heading", name="web")).to_be_visible()
    page.screenshot(path=SCREENSHOT_DIR / f"group-{language}.png")
