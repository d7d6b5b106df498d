"""Test the page of a group that is adopted from Debian's keepalived and handed back."""

import pytest
from playwright.sync_api import Browser, expect

from tests.e2e.browser.accessibility import AXE_SCRIPT
from tests.e2e.browser.conftest import PORT, UI_TIMEOUT_MS
from tests.e2e.browser.demo_manager import run_manager
from tests.e2e.browser.navigation import visit
from tests.support.lab.adoption import adopt, interrupt, wait_final_phase
from tests.support.lab.environment import VIP
from tests.support.lab.keepalived import keepalived_lab

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(400)]


def test_page_follows_the_adoption_and_does_not_call_a_returned_service_down(browser: Browser) -> None:
    expect.set_options(timeout=UI_TIMEOUT_MS)
    with keepalived_lab("gateway") as lab, browser.new_context(ignore_https_errors=True, locale="en-US") as context:
        for machine in lab.machines:
            machine.spawn("python3", "-m", "http.server", str(PORT), "--directory", "/srv")
        lab.wait_holders()
        adopt(lab.cluster, "n1", "keepalived")
        with run_manager(lab.cluster, VIP, PORT) as link:
            page = context.new_page()
            page.goto(link)
            expect(page.get_by_role("navigation", name="Menu")).to_be_visible()
            visit(page, "/clusters/demo/groups/web")
            panel = page.get_by_role("region", name="Adoption from keepalived")
            expect(panel).to_contain_text("hasys manages the service")
            expect(panel).to_contain_text("hasys protect --from keepalived --undo")

            # The command would delete the groups, so it is killed.
            interrupt(lab.cluster, "n1", "keepalived", 0, lambda: None, "--undo")
            assert wait_final_phase(lab.cluster) == "Reverted"
            expect(panel).to_contain_text("The service was handed back to keepalived")
            expect(page.get_by_text("With keepalived")).to_be_visible()
            expect(page.get_by_text("is down")).to_have_count(0)
            expect(page.get_by_role("button", name="Switch over")).to_have_count(0)
            page.evaluate(AXE_SCRIPT.read_text("utf-8"))
            assert panel.evaluate("panel => axe.run(panel)")["violations"] == []
