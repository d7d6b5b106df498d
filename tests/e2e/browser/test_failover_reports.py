"""Test every way in which a user learns of one real failover: mail, desktop, event search and move history."""

import csv
from collections.abc import Iterator

import pytest
from aiosmtpd.controller import Controller
from playwright.sync_api import Page, expect

from hasys.lab.shell import in_netns, until
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster
from tests.support.manager.notifications.mailbox import Mailbox
from tests.support.ports import free_port

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(280)]
RECORD_NOTIFICATIONS = """
    localStorage.setItem('hasys-desktop-notifications', 'true')
    document.hasFocus = () => false
    window.shown = []
    window.Notification = class { static permission = 'granted'; constructor(title) { shown.push(title) } }
"""


@pytest.fixture
def mailbox(page: Page, cluster: Cluster) -> Iterator[Mailbox]:
    """Set up email alerts for an English and a Korean contact, and remove them afterward."""
    result = Mailbox()
    server = Controller(result, "127.0.0.1", free_port(), server_hostname="mail.example", ready_timeout=30)
    in_netns(cluster.lab.client.netns, server.start)  # The manager runs on the lab's client machine.
    page.on("dialog", lambda question: question.accept())
    page.get_by_role("link", name="Notifications").click()
    page.get_by_role("button", name="Set up email alerts").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Email addresses").first.fill("john@example.com")
    dialog.get_by_label("SMTP server").fill(f"127.0.0.1:{server.port}")
    dialog.get_by_role("combobox", name="Encryption").click()
    page.get_by_role("option", name="No encryption").click()
    dialog.get_by_role("button", name="Save").click()
    expect(dialog).to_be_hidden()
    page.get_by_role("region", name="Contacts").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="Email").click()
    dialog.get_by_label("Email addresses").first.fill("minsu@example.com")
    dialog.get_by_role("combobox", name="Language").click()
    page.get_by_role("option", name="한국어").click()
    dialog.get_by_role("button", name="Save").click()
    expect(dialog).to_be_hidden()
    yield result
    page.get_by_role("link", name="Notifications").click()
    for name in ("john@example.com", "minsu@example.com", "127.0.0.1"):
        page.get_by_role("button", name=f"Delete {name}", exact=True).click()
    expect(page.get_by_role("region", name="Mail server")).to_be_hidden()
    server.stop()


@proves("F5", "F7", "F13")
def test_failover_is_mailed_shown_found_and_exported(page: Page, cluster: Cluster, mailbox: Mailbox) -> None:
    page.add_init_script(RECORD_NOTIFICATIONS)
    page.reload()
    active = cluster.wait_redundant("web")
    standby = {"n1": "n2", "n2": "n1"}[active]
    page.get_by_role("link", name="Overview").click()
    page.get_by_role("button", name=f"Power off {active}").click()

    def received(name: str, text: str) -> bool:
        return any(mail["To"] == f"{name}@example.com" and text in mail.get_content() for mail in mailbox.mails)

    try:
        until(lambda: received("john", f"web failed over to {standby}"), 90, "the English mail")
        until(lambda: received("minsu", f"{standby} 노드로 장애 절체"), 90, "the Korean mail")
        assert any("web failed over" in title for title in page.evaluate("shown"))
    finally:
        page.get_by_role("button", name=f"Power on {active}").click()

    page.get_by_role("link", name="Events", exact=True).click()
    page.get_by_role("combobox", name="Severity").click()
    page.get_by_role("option", name="Warning and critical").click()
    expect(page.get_by_text(f"web is failing over from {active} to {standby}").first).to_be_visible()
    page.get_by_label("Until").fill("2020-01-01T00:00")
    expect(page.get_by_text("No matching events.")).to_be_visible()

    page.get_by_role("link", name="Move history").click()
    page.get_by_role("combobox", name="Group").click()
    page.get_by_role("option", name="web").click()
    page.get_by_role("button", name="Export").click()
    with page.expect_download() as download:
        page.get_by_role("menuitem", name="CSV").click()
    newest = next(csv.DictReader(download.value.path().read_text("utf-8-sig").splitlines()))
    assert [newest[column] for column in ("Group", "Type", "From", "To")] == ["web", "failover", active, standby]
    assert float(newest["Downtime (s)"]) > 0
    cluster.wait_redundant("web")
