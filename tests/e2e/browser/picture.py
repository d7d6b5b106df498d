"""Find the places in the picture of a group, and check which of them show a fault."""

from collections.abc import Mapping

from playwright.sync_api import Locator, Page, expect

RECOVERY_MS = 90_000
"""An interface that has failed several times is trusted again only after up to a minute."""


def place(page: Page, name: str) -> Locator:
    return page.get_by_role("figure").get_by_role("group", name=name, exact=True)


def expect_faults(page: Page, faults: Mapping[str, str]) -> None:
    """Wait until each of the places shows its text, and no other cable, network, device or disk shows a fault."""
    for name, text in faults.items():
        expect(place(page, name)).to_contain_text(text)
    faulty = page.locator("span[data-health=failed], span[data-health=degraded]")
    expect(page.get_by_role("figure").locator("fieldset").filter(has=faulty)).to_have_count(
        len(faults), timeout=RECOVERY_MS
    )
