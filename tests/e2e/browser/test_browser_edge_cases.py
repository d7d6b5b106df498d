"""Tests with real-world browsers, networks and input methods that break the web interfaces of other products."""

import re

import pytest
from playwright.sync_api import Browser, BrowserContext, Page, expect

from hasys.lab.cluster import address_manifest, group_manifest
from tests.e2e.browser.logins import admin_link, issuer, new_page  # noqa: F401  # fixtures
from tests.e2e.browser.navigation import visit
from tests.support.lab.instrumented import Cluster

pytestmark = [
    pytest.mark.lab,
    pytest.mark.deep,
    pytest.mark.timeout(300),
    pytest.mark.filterwarnings("ignore:.*deprec"),
]
DISCONNECTED_BANNER = "The connection to the web manager is lost"
TRANSLATE_SCRIPT = """() => {
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), found = []
  while (texts.nextNode()) found.push(texts.currentNode)
  for (const text of found.filter((one) => one.parentElement.translate))
    text.replaceWith(Object.assign(document.createElement('font'), { textContent: text.data }))
}"""
"""Imitates the page translation of Chrome, which replaces each translatable text node with an element."""
BLOCK_STORAGE_SCRIPT = """for (const name of ['localStorage', 'sessionStorage'])
  Object.defineProperty(window, name, { configurable: true, get() { throw new DOMException('', 'SecurityError') } })"""


def web_row(page: Page):
    return page.get_by_role("row").filter(has_text="10.77.0.100")


def test_list_shows_created_and_deleted_groups_while_the_user_types(page: Page, cluster: Cluster) -> None:
    field = page.get_by_role("main").get_by_role("searchbox")
    field.press_sequentially("typ")
    cluster.apply(group_manifest("typed") + address_manifest("10.77.0.130/24", "typed-ip", "typed"))
    expect(page.get_by_role("row").filter(has_text="10.77.0.130")).to_be_visible()
    page.keyboard.type("ed")
    expect(field).to_have_value("typed")
    cluster.hasys("config", "delete", "group", "typed")
    expect(page.get_by_role("row").filter(has_text="10.77.0.130")).to_have_count(0)


def test_form_keeps_its_input_during_a_switchover(page: Page, cluster: Cluster) -> None:
    visit(page, "/clusters/demo/settings")
    page.get_by_text("Advanced:").click()
    page.get_by_label("Leader fallback").fill("426ms")
    cluster.wait_redundant("web")
    cluster.hasys("switchover", "web")
    page.get_by_role("button", name="Review and save").click()
    expect(page.get_by_role("dialog")).to_contain_text("426ms")


def test_pages_load_when_the_leader_hangs(page: Page, cluster: Cluster) -> None:
    cluster.wait_redundant("web")
    machine = cluster.machine(cluster.status()["cluster"]["leader"])
    frozen = machine.freeze()
    try:
        visit(page, "/")
        expect(web_row(page)).to_contain_text("Not redundant")
        visit(page, "/clusters/demo/groups/web")
        expect(page.get_by_text(re.compile(f"web has been running on (?!{machine.name})n[12] since"))).to_be_visible()
    finally:
        machine.thaw(frozen)
        cluster.wait_redundant("web", 60)


def test_unknown_names_with_special_characters_show_a_not_found_page(page: Page) -> None:
    for path in ("/clusters/demo/groups/IP_1.1.1.1", "/clusters/a%26b%25", "/clusters/demo/nodes/n1.example.com"):
        visit(page, path)
        expect(page.get_by_role("heading", name=re.compile("does not exist"))).to_be_visible()


def test_search_fields_accept_korean_ime_composition(page: Page) -> None:
    keyboard = page.context.new_cdp_session(page)
    for path, role in (("/", "searchbox"), ("/events", "combobox")):
        visit(page, path)
        field = page.get_by_role("main").get_by_role(role).first
        field.click()
        for syllable in ("ㄱ기김", "ㅅ서성", "ㅎ후훈"):
            for part in syllable:
                keyboard.send("Input.imeSetComposition", {"text": part, "selectionStart": 1, "selectionEnd": 1})
            keyboard.send("Input.insertText", {"text": syllable[-1]})
        expect(field).to_have_value("김성훈")
        expect(page).to_have_url(re.compile("find=%EA%B9%80%EC%84%B1%ED%9B%88"))


def test_translated_page_shows_no_stale_state(page: Page, cluster: Cluster) -> None:
    active = cluster.wait_redundant("web")
    visit(page, "/clusters/demo/groups/web")
    expect(page.get_by_text(f"web has been running on {active} since")).to_be_visible()
    page.evaluate(TRANSLATE_SCRIPT)
    cluster.hasys("switchover", "web")
    expect(page.get_by_text(f"web has been running on {cluster.wait_running('web')} since")).to_be_visible()
    expect(page.get_by_text(f"web has been running on {active} since")).to_have_count(0)


def test_page_works_when_the_browser_blocks_site_storage(context: BrowserContext, url: str) -> None:
    context.add_init_script(BLOCK_STORAGE_SCRIPT)
    page = context.new_page()
    page.goto(url)
    expect(web_row(page)).to_be_visible()
    page.get_by_role("button", name="Dark").click()
    expect(page.get_by_role("button", name="Light")).to_be_visible()


def test_page_shows_an_alert_when_a_proxy_blocks_websockets(context: BrowserContext, url: str) -> None:
    context.route_web_socket(re.compile("/api/live"), lambda socket: socket.close())
    page = context.new_page()
    page.goto(url)
    expect(page.get_by_role("alert").filter(has_text=DISCONNECTED_BANNER)).to_contain_text("WebSocket")


def test_idle_page_reports_a_silent_connection_and_recovers_automatically(page: Page, url: str) -> None:
    forwarding = [True]

    def proxy(route) -> None:
        route.connect_to_server().on_message(lambda message: route.send(message) if forwarding[0] else None)

    page.route_web_socket(re.compile("/api/live"), proxy)
    page.reload()
    expect(web_row(page)).to_be_visible()
    forwarding[0] = False
    expect(page.get_by_text(DISCONNECTED_BANNER)).to_be_visible()
    forwarding[0] = True
    expect(page.get_by_text(DISCONNECTED_BANNER)).to_have_count(0)


def test_login_accepts_an_email_address_and_special_characters_in_the_password(
    browser: Browser,
    admin_link: str,  # noqa: F811
) -> None:
    name, password = "dh@blob.cc", "t3$t#&O %41+\"'한글\\"
    page = new_page(browser, admin_link)
    page.get_by_label("Username").fill(name)
    page.get_by_label("Confirm password").fill(password)
    page.get_by_label("Password", exact=True).fill(password)
    page.get_by_role("button", name="Set password").click()
    expect(page.get_by_role("heading", name="Overview")).to_be_visible()
    page = new_page(browser, admin_link.partition("/enter")[0])
    page.get_by_label("Username").fill(name)
    page.get_by_label("Password", exact=True).fill(password)
    page.get_by_role("button", name="Log in", exact=True).click()
    expect(page.get_by_role("button", name=f"Account menu for {name}")).to_be_visible()
