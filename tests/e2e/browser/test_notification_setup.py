"""Test how a new administrator sets up email alerts. The test needs neither a cluster nor root."""

from __future__ import annotations

import pytest
from aiosmtpd.controller import Controller
from playwright.sync_api import Browser, expect

from tests.e2e.browser.logins import admin_link, choose_password, issuer, new_page
from tests.proofs import proves
from tests.support.manager.notifications.mailbox import Mailbox
from tests.support.ports import free_port

__all__ = ["admin_link", "issuer"]

pytestmark = [pytest.mark.timeout(120), pytest.mark.filterwarnings("ignore:.*deprecated")]


@pytest.mark.deep
@proves("F7")
def test_mail_server_is_entered_once(browser: Browser, admin_link: str, request: pytest.FixtureRequest) -> None:
    expect.set_options(timeout=20_000)
    mailbox = Mailbox()
    server = Controller(mailbox, "127.0.0.1", free_port(), server_hostname="mail.example", ready_timeout=30)
    server.start()
    request.addfinalizer(server.stop)
    page = new_page(browser, admin_link)
    page.get_by_label("Username").fill("kim")
    choose_password(page)
    page.get_by_role("link", name="Notifications").click()
    page.get_by_role("button", name="Set up email alerts").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Email addresses").first.fill("kim@example.com")
    dialog.get_by_label("SMTP server").fill(f"127.0.0.1:{server.port}")
    dialog.get_by_role("combobox", name="Encryption").click()
    page.get_by_role("option", name="No encryption").click()
    dialog.get_by_role("button", name="Save").click()
    expect(page.get_by_text("kim@example.com: warning and critical events")).to_be_visible()

    page.get_by_role("region", name="Contacts").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name="Email").click()
    dialog.get_by_label("Email addresses").first.fill("lee@example.com")
    dialog.get_by_role("button", name="Send test message").click()
    expect(dialog.get_by_text("Accepted by the receiver")).to_be_visible()
    assert [(mail["From"], mail["To"]) for mail in mailbox.mails] == [("hasys@example.com", "lee@example.com")]
