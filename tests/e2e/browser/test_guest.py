"""Protect a libvirt guest and give it back, using only the browser."""

import pytest
from playwright.sync_api import Browser, expect

from hasys.lab.played import missing_packages
from tests.e2e.browser import protecting
from tests.e2e.browser.navigation import visit
from tests.e2e.browser.page_texts import page_text
from tests.e2e.browser.protecting import open_manager
from tests.e2e.modules.database_guest import IMAGES, NAME, PACKAGES, DatabaseGuest
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import RootDiskLab

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(1200)]

PROTECTION_TIMEOUT_MS = 600_000
"""The time in which an emulated guest shuts down, boots under hasys, and boots once more in the drill."""


def test_guest_is_protected_without_an_address_and_given_back(browser: Browser) -> None:
    if missing := missing_packages(PACKAGES):
        pytest.skip(f"needs {' '.join(missing)}: make modules")
    with lab_or_skip(RootDiskLab) as lab, skip_without_systemd():
        guest = DatabaseGuest(lab)
        with open_manager(browser, guest.cluster, "ko") as page:
            page.get_by_role("navigation").get_by_role("link", name=page_text("ko", "menu.new")).click()
            page.get_by_role("radio", name="n1", exact=True).check()
            page.get_by_role("radio", name=NAME, exact=True).check(timeout=protecting.TASK_TIMEOUT_MS)
            expect(page.get_by_label(page_text("ko", "protect.address"), exact=True)).to_have_count(0)
            protecting.click(page, "ko", "proposal.preview")
            proposal = protecting.wait_for_proposal(page, "ko")
            expect(proposal).to_contain_text(f"{IMAGES}/{NAME}/{NAME}.qcow2")
            expect(proposal).to_contain_text("라이브 마이그레이션")
            protecting.click(page, "ko", "protect.start")
            protecting.finish_task(page, "ko", timeout_ms=PROTECTION_TIMEOUT_MS)
            guest.wait_served()
            guest.wait_redundant()
            visit(page, f"/clusters/demo/groups/{NAME}/settings")
            protecting.unprotect_service(page, "ko", NAME)
        guest.wait_served()
        assert guest.lost() == set()
