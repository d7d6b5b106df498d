"""Test invitations, password login and single sign-on. These tests need neither a cluster nor root."""

import re
import time

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from hasys.manager.auth import totp
from hasys.manager.v1.manager_pb2 import Refusal
from tests.e2e.browser.accessibility import AXE_SCRIPT
from tests.e2e.browser.logins import PASSWORD, admin_link, choose_password, issuer, new_page
from tests.proofs import proves
from tests.support.messages import english

__all__ = ["admin_link", "issuer"]

PROVIDER_USER = 'button[value="1"]'
"""The only user's button on the identity provider's page. Its label differs between the versions of the mock."""

pytestmark = [pytest.mark.timeout(120), pytest.mark.filterwarnings("ignore:.*deprecated")]


@proves("F1")
def test_users_log_in_by_invitation_link_or_single_sign_on(browser: Browser, admin_link: str) -> None:
    expect.set_options(timeout=20_000)
    admin = new_page(browser, admin_link)
    admin.get_by_label("Username").fill("kim")
    choose_password(admin)
    admin.get_by_role("link", name="Users").click()
    admin.get_by_role("button", name="Add user").click()
    dialog = admin.get_by_role("dialog")
    dialog.get_by_label("Username").fill("lee")
    dialog.get_by_role("button", name="Add user").click()
    invited = new_page(browser, dialog.get_by_text("/enter#").inner_text())
    choose_password(invited)
    expect(invited.get_by_role("heading", name="Overview")).to_be_visible()

    sso_user = new_page(browser, admin_link.partition("/enter")[0])
    sso_user.get_by_role("button", name="Log in with Plant").click()
    sso_user.locator(PROVIDER_USER).first.click()
    expect(sso_user.get_by_role("heading", name="Overview")).to_be_visible()

    admin.reload()
    expect(admin.get_by_text("Directory groups: operators")).to_be_visible()
    expect(admin.get_by_text("lee " + english("audit.password_set_by_link"))).to_be_visible()
    admin.evaluate(AXE_SCRIPT.read_text())
    violations = admin.evaluate("axe.run()")["violations"]
    assert [(violation["id"], [node["html"] for node in violation["nodes"]]) for violation in violations] == []


def require_confirmation_once(page: Page, method: str) -> None:
    """Refuse the next call of a method as the manager does five minutes after the login."""
    refusal = Refusal(code="reauthenticate").SerializeToString()
    page.route(
        f"**/hasys.manager.v1.{method}",
        lambda route: route.fulfill(status=403, content_type="application/protobuf", body=refusal),
        times=1,
    )


def test_sensitive_call_asks_for_the_password_above_another_dialog(browser: Browser, admin_link: str) -> None:
    expect.set_options(timeout=20_000)
    page = new_page(browser, admin_link)
    page.get_by_label("Username").fill("kim")
    choose_password(page)
    page.get_by_role("link", name="Users").click()
    page.get_by_role("button", name="Add user").click()
    form, prompt = page.get_by_role("dialog", name="Add user"), page.get_by_role("dialog", name="Verify your identity")
    form.get_by_label("Username").fill("lee")
    require_confirmation_once(page, "People/Put")
    form.get_by_role("button", name="Add user").click()
    expect(prompt.get_by_label("Password", exact=True)).to_be_focused()
    page.keyboard.press("Escape")
    expect(form.get_by_text("Nothing was changed")).to_be_visible()

    require_confirmation_once(page, "People/Put")
    form.get_by_role("button", name="Add user").click()
    prompt.get_by_label("Password", exact=True).fill("wrong words")
    prompt.get_by_role("button", name="Confirm").click()
    expect(prompt.get_by_role("alert")).to_have_text(english("login.bad_password"))
    prompt.get_by_label("Password", exact=True).fill(PASSWORD)
    prompt.get_by_role("button", name="Confirm").click()
    expect(page.get_by_text("/enter#")).to_be_visible()


def log_in(page: Page) -> None:
    page.get_by_label("Username").fill("kim")
    page.get_by_label("Password", exact=True).fill(PASSWORD)
    page.get_by_role("button", name="Log in", exact=True).click()


@proves("F1")
def test_login_and_logout_apply_to_all_tabs_and_each_tab_keeps_its_page(browser: Browser, admin_link: str) -> None:
    expect.set_options(timeout=20_000)
    tabs = [new_page(browser, admin_link)]
    tabs.append(tabs[0].context.new_page())
    held: list[Route] = []  # The second tab has queried the session but receives no notifications yet.
    tabs[1].route(re.compile("/assets/index-.*js"), lambda route: held.append(route), times=1)
    tabs[1].goto(admin_link.partition("/enter")[0] + "/account", wait_until="commit")
    tabs[0].get_by_label("Username").fill("kim")
    choose_password(tabs[0])
    expect(tabs[0].get_by_role("heading", name="Overview")).to_be_visible()
    held[0].continue_()
    expect(tabs[1].get_by_role("heading", name="kim")).to_be_visible()
    tabs[0].get_by_role("button", name="Account menu for kim").click()
    tabs[0].get_by_role("menuitem", name="Log out").click()
    for tab in tabs:
        expect(tab.get_by_role("heading", name="Log in")).to_be_visible()
    log_in(tabs[0])
    expect(tabs[0].get_by_role("heading", name="Overview")).to_be_visible()
    expect(tabs[1].get_by_role("heading", name="kim")).to_be_visible()
    tabs[1].get_by_role("button", name="한국어").click()
    expect(tabs[0].get_by_role("heading", name="종합 모니터링")).to_be_visible()


@pytest.mark.deep
@proves("F1")
def test_required_second_factor_is_set_up_and_asked_for_at_login(browser: Browser, admin_link: str) -> None:
    expect.set_options(timeout=20_000)
    page = new_page(browser, admin_link)
    page.on("dialog", lambda question: question.accept())
    page.get_by_label("Username").fill("kim")
    choose_password(page)
    page.get_by_role("link", name="Users").click()
    page.get_by_role("radio", name="Administrators of the web manager").click()
    page.get_by_role("button", name="Set up authenticator app").click()
    key = page.locator("a[href^='otpauth:']").inner_text().replace(" ", "")
    page.get_by_label("Authentication code").fill(totp.generate_code(key, totp.time_step(time.time()) + 1))
    page.get_by_role("button", name="Turn on").click()
    recovery_code = page.get_by_role("list", name="Recovery codes").get_by_role("listitem").first.inner_text()
    page.get_by_role("button", name="I have saved them").click()
    page.get_by_role("button", name="Account menu for kim").click()
    page.get_by_role("menuitem", name="Log out").click()
    log_in(page)
    page.get_by_label("Authentication code").fill(recovery_code)
    page.keyboard.press("Enter")
    expect(page.get_by_text("kim " + english("audit.recovery_code_used"))).to_be_visible()


@pytest.mark.deep
def test_oidc_user_confirms_at_the_provider_in_a_separate_window(browser: Browser, admin_link: str) -> None:
    expect.set_options(timeout=20_000)
    admin = new_page(browser, admin_link)
    admin.get_by_label("Username").fill("kim")
    choose_password(admin)
    expect(admin.get_by_role("heading", name="Overview")).to_be_visible()
    page = new_page(browser, admin_link.partition("/enter")[0])
    page.get_by_role("button", name="Log in with Plant").click()
    page.locator(PROVIDER_USER).first.click()
    require_confirmation_once(page, "Own/Set")
    expect(page.get_by_role("heading", name="Overview")).to_be_visible()
    page.goto(admin_link.partition("/enter")[0] + "/account")
    page.get_by_role("combobox", name="Time zone").fill("Seoul")
    page.get_by_role("option", name="Asia/Seoul").click()
    with page.context.expect_page() as popup:
        page.get_by_role("dialog").get_by_role("button", name="Confirm").click()
    with page.expect_response(lambda response: response.url.endswith("Own/Set") and response.ok):
        popup.value.locator(PROVIDER_USER).first.click(no_wait_after=True)
    expect(page.get_by_role("dialog")).to_be_hidden()


@pytest.mark.deep
def test_page_reloads_when_an_upgrade_removed_a_script_chunk(browser: Browser, admin_link: str) -> None:
    expect.set_options(timeout=20_000)
    page = new_page(browser, admin_link)
    page.get_by_label("Username").fill("kim")
    choose_password(page)
    page.route(re.compile("/assets/Events-.*js"), lambda route: route.fulfill(status=404), times=1)
    page.get_by_role("link", name="Events").click()
    expect(page.get_by_role("heading", name="Events")).to_be_visible()
    page.route(re.compile("/assets/Moves-.*js"), lambda route: route.fulfill(status=404))
    page.get_by_role("link", name="Move history").click()
    expect(page.get_by_role("alert").get_by_text("cannot be displayed")).to_be_visible()
    page.get_by_role("link", name="Overview").click()
    expect(page.get_by_role("heading", name="Overview")).to_be_visible()
