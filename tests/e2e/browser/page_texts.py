"""The texts of the page in either language, by their keys."""

import json
import re

from playwright.sync_api import Locator, Page

from tests import ROOT


def page_text(language: str, key: str, /, **values: str) -> str:
    """Return a text of the page, such as ``recovery.title``."""
    file, _, name = key.partition(".")
    text: str = json.loads((ROOT / f"web/src/i18n/{language}/{file}.json").read_text("utf-8"))[name]
    return re.sub(r"\{\{(\w+)\}\}", lambda match: values[match[1]], text)


def button(within: Page | Locator, language: str, key: str) -> Locator:
    return within.get_by_role("button", name=page_text(language, key), exact=True)
