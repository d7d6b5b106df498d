"""Navigation between the manager's pages."""

import re

from playwright.sync_api import Page

from tests.e2e.browser.page_texts import page_text


def visit(page: Page, path: str) -> None:
    """Open a path on the manager that the page currently shows."""
    page.goto(re.sub(r"(https://[^/]+).*", rf"\1{path}", page.url))


def open_view(page: Page, language: str, key: str) -> None:
    """Open the overview, and choose one of its views."""
    page.get_by_role("navigation").get_by_role("link", name=page_text(language, "menu.overview")).click()
    views = page.get_by_role("list", name=page_text(language, "menu.views"), exact=True)
    views.get_by_role("link", name=page_text(language, key), exact=True).click()
