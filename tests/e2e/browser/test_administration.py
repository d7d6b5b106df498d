"""Test the forms for an SMS gateway, the stored events, the password rule and a farm, in both languages."""

import json
from functools import partial

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.e2e.browser.navigation import visit
from tests.e2e.browser.page_checks import find_faults
from tests.e2e.browser.page_texts import page_text
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster
from tests.support.lab.manager import Receiver

pytestmark = [
    pytest.mark.lab,
    pytest.mark.deep,
    pytest.mark.timeout(300),
    pytest.mark.parametrize("language", ["en", "ko"]),
]


def _click(scope: Page | Locator, name: str) -> None:
    scope.get_by_role("button", name=name, exact=True).click()


@proves("F7")
def test_sms_contact_is_made_from_a_preset(page: Page, cluster: Cluster, language: str) -> None:
    text, gateway, dialog = partial(page_text, language), Receiver(cluster.lab), page.get_by_role("dialog")
    page.on("dialog", lambda question: question.accept())
    visit(page, "/notifications")
    _click(page.get_by_role("region", name=text("notifications.contacts")), text("notifications.add"))
    page.get_by_role("menuitem", name=text("notifications.http")).click()
    dialog.get_by_role("combobox", name=text("gateway.preset")).click()
    page.get_by_role("option", name=text("gateway.preset_nhn")).click()
    dialog.get_by_label(text("notifications.name")).first.fill("SMS")
    values = {"url": gateway.url, "recipients": "01012345678", "sender": "021234567", "secret": "swordfish"}
    for field, value in values.items():
        dialog.get_by_label(text(f"gateway.{field}")).first.fill(value)
    assert not list(find_faults(page, "gateway", language))
    _click(dialog, text("notifications.testNow"))
    expect(dialog).to_contain_text(text("notifications.notSent"))  # The response lacks the text of a success.
    assert gateway.alerts[0].body["recipientList"] == [{"recipientNo": "01012345678"}]
    dialog.get_by_label(text("gateway.success")).fill("")
    with page.expect_response("**/PutContact") as saved:
        _click(dialog, text("notifications.save"))
    assert b"swordfish" not in saved.value.body()
    _click(page, text("notifications.test"))
    expect(page.get_by_role("main")).to_contain_text(text("notifications.sent"))
    assert not list(find_faults(page, "contacts", language))
    _click(page, text("notifications.remove", name="SMS"))
    expect(page.get_by_text(text("notifications.noContacts"))).to_be_visible()


@proves("F6")
def test_exclusion_of_events_is_saved_and_removed(page: Page, language: str) -> None:
    text, dialog = partial(page_text, language), page.get_by_role("dialog")
    visit(page, "/events")
    _click(page, text("storedEvents.all"))
    _click(dialog, text("storedEvents.add"))
    dialog.get_by_role("combobox", name=text("storedEvents.reasons")).fill("PacketsLost")
    page.get_by_role("option", name="PacketsLost").click()
    dialog.get_by_role("heading").click()
    _click(dialog, text("notifications.save"))
    _click(page, text("storedEvents.some"))
    expect(dialog).to_contain_text("PacketsLost")
    assert not list(find_faults(page, "stored-events", language))
    _click(dialog, text("storedEvents.remove"))
    _click(dialog, text("notifications.save"))
    expect(page.get_by_role("button", name=text("storedEvents.all"))).to_be_visible()


@proves("F1")
def test_password_rule_is_shown_where_a_password_is_set(page: Page, language: str) -> None:
    text = partial(page_text, language)
    panel = page.get_by_role("region", name=text("passwordRule.title"))
    for is_required in (True, False):
        visit(page, "/people")
        checkbox = panel.get_by_label(text("passwordRule.digit"))
        expect(checkbox).to_be_checked(checked=not is_required)
        checkbox.click()
        _click(panel, text("notifications.save"))
        expect(panel.get_by_role("button", name=text("notifications.save"))).to_be_hidden()
        visit(page, "/account")
        hint = page.get_by_text(text("passwordRule.contains", names=text("passwordRule.digit")))
        expect(hint).to_be_visible(visible=is_required)


def test_farm_is_created_with_its_balancing_rules(page: Page, cluster: Cluster, language: str) -> None:
    text, name = partial(page_text, language), f"www-{language}"
    visit(page, "/new?way=farm")
    page.get_by_role("main").get_by_role("textbox").first.fill(name)
    page.get_by_label(text("settings.command")).fill("python3 -m http.server 8090 --directory /srv")
    address = {"en": "10.77.0.151", "ko": "10.77.0.152"}[language]
    page.get_by_label(text("new.address")).fill(f"{address}/24")
    page.get_by_label(text("farm.affinity_ports")).check()
    page.get_by_label(text("farm.ports")).first.fill("8090")
    page.get_by_label(text("farm.weight", node="n2")).fill("3")
    assert not list(find_faults(page, "farm", language))
    _click(page, text("review.open"))
    _click(page, text("review.save"))
    try:
        cluster.lab.http_probe(address, 8090).wait_answer(60)
        spec = json.loads(cluster.hasys("config", "get", "group", name, "-o", "json"))["spec"]
        assert {node["name"]: node["weight"] for node in spec["nodes"]} == {"n1": 1, "n2": 3}
        assert spec["farm"]["stickyPorts"] == [8090]
        assert not list(find_faults(page, "farm-created", language))
    finally:
        cluster.hasys("config", "delete", "group", name)
