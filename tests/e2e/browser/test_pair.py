"""Test that the page tells the failover of two servers as an ordinary event, with the service first."""

import re

import pytest
from playwright.sync_api import Locator, expect

from tests.e2e.browser.navigation import visit
from tests.e2e.browser.page_checks import find_faults
from tests.e2e.browser.page_texts import button
from tests.e2e.browser.user import StartUser, User, start_user
from tests.proofs import proves
from tests.support.lab import replicated_directory
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.router import GATEWAY_OPTIONS, Router

__all__ = ["start_user"]
pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]
NAME = "Orders"
"""The display name of the group ``shop``."""
WAIT_SECONDS = 120
INTERNAL_TERMS = re.compile("quorum|majority|leader|epoch|과반수|리더|에포크", re.IGNORECASE)
RUNNING_EVENTS = {"en": "shop is running on {node}", "ko": "{node} 노드에서 실행 중"}


def sentences(user: User, *keys: str, **values: str) -> re.Pattern[str]:
    """Return a pattern for texts that follow each other in a headline, with any time."""
    text = ". ".join(user.text(key, time="TIME", **values) for key in keys)
    return re.compile(re.escape(text).replace("TIME", ".+?"))


def find_banners(user: User, level: str) -> Locator:
    return user.page.get_by_role("region", name=user.text("alert.region"), exact=True).locator(f"[data-level={level}]")


def check_page(user: User, name: str) -> None:
    """Check that nothing is red or uses internal terms, apart from past events. Also check both widths."""
    main = user.page.get_by_role("main")
    expect(find_banners(user, "critical")).to_have_count(0)
    outside_events = main.locator("xpath=.//*[not(ancestor-or-self::li[@data-grade])]")
    assert outside_events.and_(user.page.get_by_text(INTERNAL_TERMS)).all_inner_texts() == []
    assert list(find_faults(user.page, f"pair-{name}", user.language)) == []


def check_takeover(user: User, survivor: str) -> None:
    main, banner = user.page.get_by_role("main"), find_banners(user, "warning")
    announcement = sentences(user, "alert.startsIn", group=NAME, node=survivor)
    expect(banner.filter(has_text=announcement)).to_be_visible(timeout=WAIT_SECONDS * 1000)
    text = main.inner_text()
    assert announcement.search(text), "the takeover has ended too soon"
    advice = ("recovery.recover", "quorum.open", "alert.recover", "alert.next")
    assert [key for key in advice if user.text(key) in text] == []
    assert "hasys node replace" not in text
    check_page(user, "takeover")


def check_survivor(user: User, lost: str, survivor: str) -> None:
    page, main, banner = user.page, user.page.get_by_role("main"), find_banners(user, "warning")
    story = sentences(user, "alert.runningAfterFailover", "alert.noStandby", group=NAME, node=survivor)
    expect(banner.filter(has_text=story)).to_be_visible(timeout=WAIT_SECONDS * 1000)
    expect(banner).to_contain_text(sentences(user, "alert.nodeDownSince", node=lost))
    expect(main.get_by_role("note")).to_contain_text(user.text("quorum.readOnly", names=lost))
    expect(button(main, user.language, "recovery.recover")).to_have_count(0)
    picture = main.get_by_role("figure").first
    server = picture.get_by_role("region", name=survivor, exact=True)
    for text in (user.text("picture.online"), user.text("common.cpu"), replicated_directory.PATH):
        expect(server).to_contain_text(text)
    for place, key in (("data", "picture.primary"), (user.text("picture.publicNetwork"), "picture.connected")):
        expect(picture.get_by_role("group", name=f"{survivor}: {place}", exact=True)).to_contain_text(user.text(key))
    expect(picture).to_contain_text(user.text("picture.linkUp"))
    expect(picture).to_contain_text(user.text("picture.notNeeded"))
    expect(main).not_to_contain_text(user.text("protection.guard", node=survivor))
    check_page(user, "survivor-group")

    main.get_by_role("note").get_by_role("link").click()
    expect(main).to_contain_text(user.text("recovery.optional", names=lost))
    expect(button(main, user.language, "recovery.recover")).to_be_visible()
    check_page(user, "survivor-recovery")

    visit(page, f"/clusters/demo/nodes/{survivor}")
    machine = main.get_by_role("region", name=user.text("node.machine"), exact=True)
    expect(machine).to_contain_text(user.text("node.processes"))
    expect(main).not_to_contain_text(user.text("node.noLease"))
    check_page(user, "survivor-node")

    events = main.get_by_role("region", name=user.text("group.events"), exact=True)
    for path, name, cell in (("/monitoring", "monitoring", "%"), ("/", "overview", user.text("condition.alone"))):
        visit(page, path)
        expect(banner).to_contain_text(story)
        expect(main.get_by_role("row").filter(has_text=survivor)).to_contain_text(cell)
        expect(events).to_contain_text(RUNNING_EVENTS[user.language].format(node=survivor))
        check_page(user, f"survivor-{name}")


def check_return(user: User, survivor: str) -> None:
    main = user.page.get_by_role("main")
    expect(main.get_by_role("row").filter(has_text=NAME)).to_contain_text(user.text("condition.well"))
    expect(find_banners(user, "warning")).to_have_count(0)
    check_page(user, "returned-overview")
    main.get_by_role("table").get_by_role("link", name=NAME, exact=True).click()
    expect(button(main, user.language, "action.more")).to_be_visible()
    expect(main.get_by_role("note")).to_have_count(0)
    # The group began to run at the takeover, and not when its peer returned.
    expect(main).not_to_contain_text(sentences(user, "group.runs", group=NAME, node=survivor))
    check_page(user, "returned-group")


@proves("F2")
@pytest.mark.parametrize("language", ["en", pytest.param("ko", marks=pytest.mark.deep)])
def test_page_follows_a_power_cut_of_the_active_until_its_return(start_user: StartUser, language: str) -> None:
    with lab_or_skip() as lab:
        Router(lab)
        # With this profile, the takeover is pending for 25 seconds, which is long enough to examine the page.
        cluster = Cluster(lab, witness=None, profile="wan", options=GATEWAY_OPTIONS)
        cluster.start()
        cluster.wait_ready(WAIT_SECONDS)
        replicated_directory.mount_node_disks(cluster)
        labeled = f"{{name: shop, labels: {{hasys.display: {NAME}}}}}"
        cluster.apply(replicated_directory.manifest().replace("{name: shop}", labeled))
        user = start_user(cluster, "admin", language)
        active = cluster.wait_redundant("shop", WAIT_SECONDS)
        (survivor,) = set(cluster.nodes) - {active}
        user.log_in("/clusters/demo/groups/shop")
        expect(user.page.get_by_role("figure").first).to_contain_text(user.text("picture.inSync"))

        lab.power_off(active)
        check_takeover(user, survivor)
        check_survivor(user, active, survivor)

        lab.power_on(active)
        assert cluster.wait_redundant("shop", WAIT_SECONDS) == survivor
        check_return(user, survivor)
