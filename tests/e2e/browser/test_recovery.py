"""Test the recovery of groups, replicas and sites in the page, with an installed manager and a real client."""

import re
import tarfile

import pytest
from playwright.sync_api import expect

from hasys.lab import database
from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.shell import until
from tests.e2e.browser.navigation import visit
from tests.e2e.browser.recovery import (
    TASK_TIMEOUT_MS,
    button,
    rescue_group,
)
from tests.e2e.browser.rights import PASSWORD
from tests.e2e.browser.user import StartUser, start_user
from tests.proofs import proves
from tests.support.databases.restore import backed_up_database
from tests.support.lab.environment import PORT, VIP, WEB_SERVER, lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.pair import GatewayCluster
from tests.support.lab.remote_site import PRIMARY_SITE_MEMBERS, REMOTE_VIP
from tests.support.lab.replicated_directory import directory_workload
from tests.support.lab.site_operations import all_follow_dr1, start_two_sites

__all__ = ["start_user"]
pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]
OTHER = {"n1": "n2", "n2": "n1"}
RIGHTS = pytest.mark.parametrize(("ceiling", "language"), [("admin", "en"), ("operator", "ko")])


@proves("F4")
@RIGHTS
def test_group_is_rescued_after_the_manager_restarted_during_the_outage(
    start_user: StartUser, ceiling: str, language: str
) -> None:
    """The cluster has a witness, because the survivor of a pair takes over without a rescue."""
    with directory_workload() as shop:
        cluster, active = shop.cluster, shop.wait_in_sync()
        user, survivor = start_user(cluster, ceiling, language), OTHER[active]
        user.manager.machine.kill("manager")
        for member in ("w", active):
            cluster.lab.power_off(member)
        user.manager.restart()
        before = len(shop.acknowledged())

        user.log_in("/clusters/demo/groups/shop")
        rescue_group(user.page, language, "shop", survivor, password=PASSWORD, approve=user.approver(survivor))
        until(lambda: len(shop.acknowledged()) > before + 100, 30, "the client to be served again")
        assert shop.missing(survivor) == set()

        for member in ("w", active):
            cluster.lab.power_on(member)
        expect(user.page.get_by_text(user.text("recovery.allRespond"))).to_be_visible(timeout=TASK_TIMEOUT_MS)
        assert shop.missing(shop.wait_in_sync(90)) == set()
        assert "kim" in cluster.hasys("events", "shop", "--reason", "OathSworn")


@RIGHTS
def test_recover_button_shows_the_plan_and_carries_it_out(start_user: StartUser, ceiling: str, language: str) -> None:
    """The cluster has a witness, because the survivor of a pair takes over before anybody can click."""
    with directory_workload() as shop:
        cluster, active = shop.cluster, shop.wait_in_sync()
        user, survivor = start_user(cluster, ceiling, language), OTHER[active]
        user.manager.machine.kill("manager")
        for member in ("w", active):
            cluster.lab.power_off(member)
        user.manager.restart()
        before = len(shop.acknowledged())

        user.log_in("/clusters/demo/groups/shop")
        button(user.page.get_by_role("main"), language, "recovery.recover").click(timeout=TASK_TIMEOUT_MS)
        dialog = user.page.get_by_role("dialog", name=user.text("recovery.recoverTitle", name="shop"), exact=True)
        user.wait_for_query(dialog.get_by_text(user.text("recovery.plan")), survivor)
        expect(dialog.get_by_role("alert").first).to_contain_text(f"{active}, w")
        user.run(dialog, "recovery.recover", "shop", node=survivor)
        until(lambda: len(shop.acknowledged()) > before + 100, 30, "the client to be served again")
        assert shop.missing(survivor) == set()


def test_group_is_rescued_after_the_surviving_node_rebooted(start_user: StartUser) -> None:
    """The cluster has a witness, because the rescue is that of one of three voters."""
    with directory_workload() as shop:
        cluster, active = shop.cluster, shop.wait_in_sync()
        user, survivor = start_user(cluster, "admin", "en"), OTHER[active]
        user.manager.machine.kill("manager")
        for member in ("w", active, survivor):
            cluster.lab.power_off(member)
        cluster.lab.power_on(survivor)
        user.manager.restart()
        before = len(shop.acknowledged())

        user.log_in("/clusters/demo")
        rescue_group(user.page, "en", "shop", survivor, password=PASSWORD)
        until(lambda: len(shop.acknowledged()) > before + 100, 30, "the client to be served again")


@proves("F4")
@RIGHTS
def test_forced_failover_needs_consent_to_the_loss_and_the_lost_files_can_be_downloaded(
    start_user: StartUser, ceiling: str, language: str
) -> None:
    """The cluster has a witness, because the page offers a forced failover only with a leader."""
    with directory_workload() as shop:
        cluster, active = shop.cluster, shop.wait_in_sync()
        user, stale = start_user(cluster, ceiling, language), OTHER[active]
        page = user.page
        cluster.lab.power_off(stale)
        cluster.machine(active).run("sh", "-c", "echo invoice > /srv/only-here && sync /srv/only-here", timeout=60)
        cluster.lab.power_off(active)
        cluster.lab.power_on(stale)
        cluster.wait(
            lambda s: s["cluster"]["quorum"] and {n["name"]: n["state"] for n in s["nodes"]}[stale] == "Ready",
            60,
            "the outdated node to be ready",
        )

        user.log_in("/clusters/demo/groups/shop")
        dialog = user.open_action("action.force")
        expect(dialog).to_contain_text(user.text("action.needsConsent"))
        expect(dialog).not_to_contain_text("--accept-loss")
        dialog.get_by_label(user.text("action.type", word="shop")).fill("shop")
        expect(button(dialog, language, "action.force")).to_be_disabled()
        dialog.get_by_label(user.text("action.type", word="shop")).clear()
        dialog.get_by_label(user.text("action.acceptLoss", node=stale)).check()
        before = len(shop.acknowledged())
        user.run_action(dialog, "action.force", "shop", node=stale)
        until(lambda: len(shop.acknowledged()) > before + 100, 30, "the client to be served again")

        cluster.lab.power_on(active)
        assert shop.wait_in_sync(90) == stale
        button(user.row(user.text("quarantine.of", node=active)), language, "quarantine.list").click()
        entry = page.get_by_role("listitem").filter(has=button(page, language, "quarantine.download")).first
        user.wait_for_query(entry, stale)
        assert ("resync" in entry.inner_text()) == (language == "en")
        entry_id = str(entry.get_attribute("aria-label"))
        button(entry, language, "quarantine.download").click()
        save = page.get_by_role("button", name=re.compile(r"\.tar\.gz"))
        user.wait_for_query(save, stale)
        with page.expect_download() as download:
            save.click()
        with tarfile.open(download.value.path()) as archive:
            assert any(name.endswith("/only-here") for name in archive.getnames())
        button(page.get_by_role("dialog"), language, "action.close").click()
        user.run(user.open(entry_id, "quarantine.delete"), "quarantine.delete", entry_id, node=stale)
        expect(user.row(entry_id)).to_have_count(0)

        user.run(user.open("data", "repair.rebuild"), "repair.rebuild", active, node=stale)
        assert shop.wait_in_sync() == stale
        user.run(user.open("data", "repair.verify"), "repair.verify", node=stale)


@proves("F4")
@RIGHTS
def test_partition_is_resolved_and_a_lost_node_is_confirmed_as_off(
    start_user: StartUser, ceiling: str, language: str
) -> None:
    """The cluster has a witness, because these actions need a leader while a node is cut off or lost."""
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        cluster.apply(group_manifest("web") + address_manifest(f"{VIP}/24") + application_manifest(WEB_SERVER))
        first = cluster.wait_redundant("web")
        user, second = start_user(cluster, ceiling, language), OTHER[first]
        user.log_in("/clusters/demo/groups/web")
        lab.partition([first], [second, "w"], networks=[1])
        user.run_action(user.open_action("action.resolve"), "action.resolve", "web", node=second)
        assert cluster.wait_redundant("web") == second
        user.run_action(user.open_action("action.stepDown"), "action.stepDown", "web", node=second)
        assert cluster.wait_redundant("web") == first

        lab.heal()
        cluster.hasys("maintenance", "on", "--failover-only", "web")
        lab.power_off(first)
        user.run_action(user.open_action("action.confirm"), "action.confirm", first, node=second)
        user.run_action(user.open_action("action.force"), "action.force", "web", node=second)
        lab.http_probe(VIP, PORT).wait_answer(30)


@pytest.mark.skipif(not database.version(), reason="needs Debian's PostgreSQL")
def test_database_is_backed_up_restored_and_rebuilt(start_user: StartUser) -> None:
    with backed_up_database("--full-every", "0s", create_cluster=GatewayCluster) as db:
        user = start_user(db.cluster, "admin", "en")
        user.log_in("/clusters/demo/groups/db/backups")
        button(user.page, "en", "repair.backup").click()
        user.run(user.page.get_by_role("dialog"), "repair.backup", node="n1")
        expect(user.page.get_by_role("table")).to_contain_text(user.text("data.type_full"))
        db.sql("insert into t values (1)")
        (target,) = db.sql("select date_trunc('second', now() at time zone 'Asia/Seoul') + '2s'")
        is_past = f"select now() at time zone 'Asia/Seoul' > '{target}'"
        until(lambda: db.sql(is_past) == ["t"], 10, "the target time to pass")
        db.sql("insert into t values (2)")

        button(user.page, "en", "repair.restore").click()
        dialog = user.page.get_by_role("dialog").first
        # A browser omits the seconds if they are zero.
        dialog.locator("input[type=datetime-local]").fill(target.replace(" ", "T").removesuffix(":00"))
        button(dialog, "en", "repair.prepare").click()
        user.wait_for_query(dialog.get_by_text("last commit: "), "n1")
        assert db.sql("select n from t order by n") == ["1", "2"]
        user.run(dialog, "repair.restore", "db", node="n1")
        assert db.sql("select n from t") == ["1"]

        db.wait_for_standbys(1)
        visit(user.page, "/clusters/demo/groups/db")
        user.run(user.open("db-server", "repair.rebuild"), "repair.rebuild", "n2", node="n1")
        db.wait_for_standbys(1)


@RIGHTS
def test_remote_site_takes_over_and_the_cluster_moves_back(start_user: StartUser, ceiling: str, language: str) -> None:
    """The cluster is not the pair, because a takeover needs a second site."""
    with lab_or_skip() as lab:
        cluster = start_two_sites(lab)
        user = start_user(cluster, ceiling, language)
        page, first_site = user.page, user.text("quorum.first")
        user.log_in("/")
        expect(page.get_by_role("main")).to_contain_text(VIP)
        expect(page.get_by_role("main")).not_to_contain_text(REMOTE_VIP)
        for member in reversed(PRIMARY_SITE_MEMBERS):
            lab.power_off(member)

        visit(page, "/clusters/demo/recovery")
        dialog = user.open("busan", "sites.takeover")
        expect(button(page, language, "recovery.override")).to_have_count(0)
        dialog.get_by_role("checkbox").check()
        button(dialog, language, "sites.showLoss").click()
        user.wait_for_query(dialog.get_by_role("status"), "dr1")
        user.run(dialog, "sites.takeover", "demo", node="dr1")
        lab.http_probe(REMOTE_VIP, PORT).wait_answer(30)

        for member in PRIMARY_SITE_MEMBERS:
            lab.power_on(member)
        cluster.wait(all_follow_dr1, 90, "all members to follow dr1")
        visit(page, "/clusters/demo")
        user.run(user.open(first_site, "sites.move"), "sites.move", "demo", node="dr1")
        lab.http_probe(VIP, PORT).wait_answer(30)
        expect(user.row(first_site)).to_contain_text(user.text("sites.runs", names="web"))
