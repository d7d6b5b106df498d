"""Navigation between the manager's pages."""

from __future__ import annotations

import re

from playwright.sync_api import Page


def visit(page: Page, path: str) -> None:
    """Open a path on the manager that the page currently shows."""
    page.goto(re.sub(r"(https://[^/]+).*", rf"\1{path}", page.url))
