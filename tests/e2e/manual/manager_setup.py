"""What a new administrator does first in an installed manager, in either language."""

from collections.abc import Iterator
from contextlib import contextmanager

from aiosmtpd.controller import Controller
from playwright.sync_api import Browser, Page, expect

from hasys.lab.shell import in_netns
from tests.e2e.browser.page_texts import button, page_text
from tests.e2e.browser.rights import PASSWORD
from tests.e2e.manual import browser as ui
from tests.e2e.manual.servers import Servers
from tests.support.manager.notifications.mailbox import Mailbox

MAIL_SERVER = "192.0.2.200"


@contextmanager
def receive_mail(servers: Servers) -> Iterator[Mailbox]:
    received = Mailbox()
    server = Controller(received, MAIL_SERVER, 25, server_hostname="mail.example", ready_timeout=30)
    in_netns(servers.lab.client.netns, server.start)
    try:
        yield received
    finally:
        server.stop()


def log_in_by_link(browser: Browser, link: str, language: str, username: str = "") -> Page:
    tab = ui.open_tab(browser, link, locale=language)
    if username:
        tab.get_by_label(page_text(language, "login.name")).fill(username)
    tab.get_by_label(page_text(language, "login.repeat")).fill(PASSWORD)
    tab.get_by_label(page_text(language, "login.newPassword"), exact=True).fill(PASSWORD)
    button(tab, language, "login.enter").click()
    expect(tab.get_by_text(page_text(language, "layout.live"), exact=True)).to_be_visible()
    return tab


def confirm_password_when_asked(tab: Page, language: str) -> None:
    prompt = tab.get_by_role("dialog", name=page_text(language, "confirm.title"))

    def answer() -> None:
        prompt.get_by_label(page_text(language, "login.password"), exact=True).fill(PASSWORD)
        button(prompt, language, "confirm.confirm").click()

    tab.add_locator_handler(prompt, answer)


def open_menu(tab: Page, language: str, key: str) -> None:
    tab.get_by_role("navigation").get_by_role("link", name=page_text(language, key)).first.click()


def set_up_mail(tab: Page, language: str) -> None:
    open_menu(tab, language, "menu.notifications")
    button(tab, language, "notifications.setUpMail").click()
    dialog = tab.get_by_role("dialog")
    dialog.get_by_label(page_text(language, "notifications.recipients")).first.fill("kim@example.com")
    dialog.get_by_label(page_text(language, "notifications.smtpServer")).fill(f"{MAIL_SERVER}:25")
    dialog.get_by_role("combobox", name=page_text(language, "notifications.security")).click()
    tab.get_by_role("option", name=page_text(language, "notifications.security_none")).click()
    button(dialog, language, "notifications.save").click()
    expect(dialog).to_have_count(0)
