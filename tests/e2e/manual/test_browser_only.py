"""A new administrator's whole job in the browser, on three fresh Debian machines, in English and in Korean.

The terminal is used only for ``init``, ``join`` and ``manager install``. A MariaDB client judges each step.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from hasys.lab.shell import until
from tests.e2e.browser import protecting, recovery
from tests.e2e.browser import servers as server_flows
from tests.e2e.browser.navigation import open_view
from tests.e2e.browser.page_texts import button, page_text
from tests.e2e.browser.rights import PASSWORD
from tests.e2e.manual import browser as ui
from tests.e2e.manual.manager_setup import (
    confirm_password_when_asked,
    log_in_by_link,
    open_menu,
    receive_mail,
    set_up_mail,
)
from tests.e2e.manual.servers import ADDRESSES, WAIT_SECONDS, Servers
from tests.support.manager.notifications.mailbox import Mailbox

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.filterwarnings("ignore:.*deprecated")]

ADDRESS, MANAGER_ADDRESS = "192.0.2.125", "192.0.2.126"
DATA_DIRECTORIES = ("/var/lib", "/etc/mysql")
EXISTING_SERVER = """
sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/mariadb.conf.d/50-server.cnf && systemctl restart mariadb
mariadb -e "create database shop; create table shop.orders (item varchar(20) primary key);
  insert into shop.orders values ('existing'); create user app identified by 'secret'; grant all on shop.* to app"
"""
DISPLAY_NAMES = {"en": "Customer database", "ko": "고객 DB"}


class Client:
    """A MariaDB client that knows only the virtual IP, and remembers every row that the server has acknowledged."""

    def __init__(self, servers: Servers) -> None:
        self._servers, self._rows = servers, {"existing"}

    def write_and_verify(self, row: str) -> None:
        statements = f"insert ignore into orders values ('{row}'); select item from orders"
        command = f'mariadb -h {ADDRESS} -u app -psecret --connect-timeout=3 -N shop -e "{statements}"'
        self._rows.add(row)
        assert set(self._servers.wait_success("app", command).split()) == self._rows


@pytest.fixture
def mailbox(servers: Servers) -> Iterator[Mailbox]:
    with receive_mail(servers) as received:
        yield received


@pytest.fixture
def browser(servers: Servers, tmp_path: Path) -> Iterator[Browser]:
    with ui.browser_in(f"/run/netns/{servers.lab.client.netns}", {"n2": ADDRESSES["n2"]}, tmp_path) as running:
        yield running
        ui.close_tabs(running)


def boot_server(servers: Servers, name: str) -> None:
    servers.boot(name, software=["mariadb-server"], native_directories=DATA_DIRECTORIES)


def add_viewer(tab: Page, language: str, group: str) -> str:
    """Add the user ``lee`` as a viewer of one group, and return the user's login link."""
    open_menu(tab, language, "menu.users")
    button(tab, language, "users.add").click()
    dialog = tab.get_by_role("dialog")
    dialog.get_by_label(page_text(language, "login.name")).fill("lee")
    dialog.locator("button[type=submit]").click()
    link = tab.get_by_text(re.compile("/enter#")).inner_text()
    tab.keyboard.press("Escape")
    expect(dialog).to_have_count(0)
    button(tab.get_by_role("region", name=page_text(language, "users.accounts")), language, "roles.grant").click()
    dialog.get_by_label(page_text(language, "roles.selectedGroups")).check()
    dialog.get_by_label(page_text(language, "roles.groups"), exact=True).click()
    tab.get_by_role("option", name=group).click()
    dialog.get_by_role("heading").click()  # This closes the list.
    button(dialog, language, "roles.grant").click()
    expect(dialog).to_have_count(0)
    return link


def protect_manager(tab: Page, language: str) -> None:
    open_view(tab, language, "menu.clusters")
    button(tab, language, "managerProtection.protect").click()
    tab.get_by_label(page_text(language, "managerProtection.virtualIp")).fill(MANAGER_ADDRESS)
    button(tab.get_by_role("dialog"), language, "managerProtection.protect").click()


def log_in_at(servers: Servers, tab: Page, language: str, address: str) -> None:
    """Wait until this address serves the manager itself, and not a redirect. Then log in there."""
    url = f"https://{address}:7443/"
    servers.wait_success("app", f"curl -sk -m 3 -o /dev/null -w '%{{http_code}}' {url} | grep 200")
    tab.context.clear_cookies()
    tab.goto(url)
    tab.get_by_label(page_text(language, "login.name")).fill("kim")
    tab.get_by_label(page_text(language, "login.password"), exact=True).fill(PASSWORD)
    tab.keyboard.press("Enter")
    expect(tab.get_by_role("navigation")).to_be_visible()


@pytest.mark.parametrize(
    ("language", "is_manager_protected"),
    [("en", False), ("ko", False), ("ko", True)],
    ids=["en", "ko", "protected-manager"],
)
def test_new_administrator_needs_only_the_browser(
    servers: Servers, browser: Browser, mailbox: Mailbox, language: str, is_manager_protected: bool
) -> None:
    name, client, rebooted = DISPLAY_NAMES[language], Client(servers), list[str]()

    def finish_step(step: str) -> None:
        client.write_and_verify(step)
        if directory := os.environ.get("HASYS_SCREENSHOTS"):
            tab.screenshot(path=Path(directory, f"{step}-{language}-{is_manager_protected}.png"), full_page=True)

    def wait_redundant() -> None:
        for each in (group, "manager") if is_manager_protected else (group,):
            servers.wait_redundant(each, "n2")

    def finish_reboots() -> None:
        for member in ("n1", "n2", "w"):
            if not servers[member].machine.on:
                servers[member].power_off()
                servers[member].power_on()
                rebooted.append(member)

    for server in ("n1", "n2"):
        boot_server(servers, server)
    servers.boot("app", software=["mariadb-server"], addresses={"app": "192.0.2.50"})
    servers["n1"].run(EXISTING_SERVER)
    servers.create_cluster()
    link = ui.find_link(servers["n2"].run("hasys manager install --start --ceiling admin --yes").output)
    tab = log_in_by_link(browser, link, language, "kim")
    confirm_password_when_asked(tab, language)

    group = protecting.protect_service(tab, language, address=ADDRESS, name=name)
    servers.wait_redundant(group)
    finish_step("protected")

    viewer = log_in_by_link(browser, add_viewer(tab, language, name), language)
    viewer.get_by_role("table").get_by_role("link", name=name).click()
    expect(viewer.get_by_role("heading", level=1, name=name)).to_be_visible()
    expect(button(viewer, language, "action.switchover")).to_have_count(0)
    viewer.context.close()

    set_up_mail(tab, language)
    if is_manager_protected:
        protect_manager(tab, language)
        log_in_at(servers, tab, language, MANAGER_ADDRESS)
        servers.wait_redundant("manager")
    open_menu(tab, language, "menu.overview")
    servers["n1"].power_off()
    mail = until(lambda: [m for m in mailbox.mails if name in m["Subject"]], WAIT_SECONDS, "the mail of the failover")[
        0
    ]
    print(mail["Subject"], mail.get_body().get_content(), sep="\n")
    assert bool(re.search("[가-힣]", mail["Subject"].replace(name, ""))) == (language == "ko")
    assert "n1" in mail.get_body().get_content()
    finish_step("failover")
    servers["n1"].power_on()
    wait_redundant()

    server_flows.patch_all_servers(tab, language, "touch /root/patched", "Always", meanwhile=finish_reboots)
    assert sorted(rebooted) == ["n1", "n2", "w"]
    for server in ("n1", "n2"):
        servers[server].run("test -f /root/patched")
    wait_redundant()
    finish_step("patched")

    for member in ("w", "n1"):
        servers[member].power_off()
    if is_manager_protected:
        log_in_at(servers, tab, language, ADDRESSES["n2"])
    open_menu(tab, language, "menu.overview")
    tab.get_by_role("table").get_by_role("link", name=name).click()
    recovery.rescue_group(tab, language, group, "n2", password=PASSWORD)
    finish_step("rescued")

    servers["w"].power_on()
    boot_server(servers, "n3")
    servers.wait_success("n2", "hasys node list")
    if is_manager_protected:
        log_in_at(servers, tab, language, MANAGER_ADDRESS)
    server_flows.replace_server(tab, language, "n1", "n3", [ADDRESSES["n3"]], servers["n3"].run)
    wait_redundant()
    finish_step("replaced")
    servers["n2"].power_off()
    client.write_and_verify("on-the-new-server")
    if is_manager_protected:
        log_in_at(servers, tab, language, MANAGER_ADDRESS)
