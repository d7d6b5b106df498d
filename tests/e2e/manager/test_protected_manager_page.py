"""Protect the web manager in a browser, and follow the open page through a failover and the loss of the majority."""

import time
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.e2e.manual import browser as ui
from tests.support.lab.instrumented import Lab
from tests.support.lab.protected_manager import PASSWORD, VIP, WAIT_SECONDS, InstalledManager

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(900)]


def test_page_protects_the_manager_reconnects_and_leads_to_an_emergency_instance(lab: Lab, tmp_path: Path) -> None:
    """The cluster has a witness, because the survivor of a pair keeps running the manager itself."""
    manager = InstalledManager(lab, has_witness=True)
    with ui.browser_in(f"/run/netns/{lab.client.netns}", {}, tmp_path) as browser:
        tab = ui.log_in(browser, "https://10.77.0.1:7443/clusters", "kim", PASSWORD)
        ui.click(tab, "Make highly available")
        tab.get_by_label("Virtual IP").fill(VIP)
        expect(tab.get_by_role("link", name=f"https://{VIP}:7443")).to_be_visible()
        ui.confirm(tab, "Make highly available")
        manager.browser("n2").wait_redirect()
        tab.close()
        manager.cluster.wait_redundant("manager", WAIT_SECONDS)

        tab = ui.log_in(browser, "https://10.77.0.1:7443/clusters", "kim", PASSWORD)
        expect(tab).to_have_url(f"https://{VIP}:7443/clusters")
        expect(tab.get_by_role("button", name="Run on one node")).to_be_visible()
        failed_at = time.monotonic()
        manager.cluster.machine("n1").power_off()
        with tab.expect_websocket(lambda socket: "/api/live" in socket.url):
            pass
        manager.browser().wait_served()
        ui.expect_live(tab)
        print(f"the page was live again after {time.monotonic() - failed_at:.1f} s")

        manager.cluster.machine("w").power_off()
        link = tab.get_by_role("alert").get_by_role("link", name="https://10.77.0.2:7443")
        expect(link).to_be_visible()
        manager.browser("n2").wait_served()
        link.click()
        expect(tab.get_by_text("Emergency instance on n2")).to_be_visible()
        tab = ui.log_in(browser, "https://10.77.0.2:7443/", "kim", PASSWORD)
        ui.expect_group(tab, "manager")
        expect(tab.get_by_text("Emergency instance on n2")).to_be_visible()
