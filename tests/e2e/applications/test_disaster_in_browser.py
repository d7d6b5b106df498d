"""Undo ransomware and the loss of every server in the browser. The terminal only creates clusters and managers."""

import re

import pytest
from playwright.sync_api import expect

from hasys.lab.shell import until
from tests.e2e.applications.browser import Browser
from tests.e2e.applications.catalog.wordpress import WordPress
from tests.e2e.applications.checks import wait_for, wait_for_data
from tests.e2e.applications.disaster import BLOG, BLOG_SOFTWARE_PATHS, OLD_NODES, REPOSITORY, open_disaster
from tests.e2e.applications.office import VIP
from tests.e2e.browser import protecting
from tests.e2e.browser.backups import BackupsPage
from tests.e2e.manual.browser import browser_in, close_tabs, find_link
from tests.e2e.manual.manager_setup import log_in_by_link, receive_mail, set_up_mail
from tests.e2e.manual.servers import ADDRESSES

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.filterwarnings("ignore:.*deprecated")]


@pytest.fixture
def disaster(images, tmp_path):
    with open_disaster(images, BLOG, tmp_path) as opened:
        yield opened


@pytest.fixture
def chromium(disaster, tmp_path):
    with browser_in(f"/run/netns/{disaster.office.lab.client.netns}", ADDRESSES, tmp_path) as running:
        yield running
        close_tabs(running)


def install_manager(office, chromium, node: str, language: str) -> BackupsPage:
    link = find_link(office[node].run("hasys manager install --start --ceiling admin --yes").output)
    return BackupsPage(log_in_by_link(chromium, link, language, "kim"), language, "wordpress")


def protect(ui: BackupsPage) -> None:
    ui.follow("menu.new")
    ui.page.get_by_role("radio", name="n1", exact=True).check()
    ui.wait_for(application := ui.page.get_by_role("radio", name=re.compile("(?=.*mariadb)(?=.*nginx)")))
    application.check()
    ui.page.get_by_label(ui.text("protect.address"), exact=True).fill(VIP)
    ui.click("proposal.preview")
    protecting.wait_for_proposal(ui.page, ui.language)
    ui.click("protect.start")
    ui.finish()
    expect(ui.main.get_by_role("region").first).to_contain_text(ui.text("data.setUp"))


def test_wordpress_returns_after_ransomware_and_after_the_loss_of_both_servers(disaster, chromium):
    office = disaster.office
    blog = WordPress(Browser(office.lab, ADDRESSES["n1"]))
    wait_for(blog.log_in, "the login")
    blog.store("before")
    ui = install_manager(office, chromium, "n2", "en")
    set_up_mail(ui.page, "en")
    with receive_mail(office) as mailbox:
        protect(ui)
        blog.browser.address = VIP
        passphrase = ui.plan_setup(REPOSITORY)
        assert passphrase not in ui.submit("data.setUp")
        expect(ui.page.get_by_text(passphrase)).to_have_count(0)
        active = office.wait_redundant(ui.group)["active"]
        software = disaster.describe_files(active, *BLOG_SOFTWARE_PATHS)

        disaster.overwrite(active, *BLOG_SOFTWARE_PATHS)
        ui.back_up()  # The schedule would do this within the hour.
        ui.follow_alert()
        ui.inspect("wordpress")
        until(lambda: [mail for mail in mailbox.mails if ui.page.url in mail.get_body().get_content()], 120, "the mail")
    ui.restore_before_change()
    ui.inspect("wordpress-restored")
    wait_for_data(blog, "before")
    assert disaster.describe_files(active, *BLOG_SOFTWARE_PATHS) == software
    blog.store("after")
    ui.back_up()
    ui.page.context.close()

    disaster.lose(*OLD_NODES)
    disaster.create_new_cluster()
    new = install_manager(office, chromium, "n3", "ko")
    new.open_repository(REPOSITORY, passphrase)
    new.wait_for(statement := new.input("data.oldServersOff"))
    statement.check()
    new.show_plan()
    new.inspect("repository")
    new.submit("data.restore")
    wait_for_data(blog, "before", "after")
    office.wait_redundant(new.group, "n3")
    new.follow("data.open")
    expect(new.main.get_by_role("table")).to_contain_text(new.text("data.state_massChange"))
    expect(new.main).not_to_contain_text(new.text("data.massChangeTitle"))
    new.inspect("wordpress-rebuilt")
    assert ui.faults + new.faults == []
