"""Test the page of backups with an installed manager, restic and a replicated directory."""

import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from playwright.sync_api import expect

from hasys.config.node_yaml_parser import load
from hasys.lab.shell import in_netns, until
from tests.e2e.browser.backups import BackupsPage
from tests.e2e.browser.page_texts import button
from tests.e2e.browser.recovery import TASK_TIMEOUT_MS, authorize
from tests.e2e.browser.rights import PASSWORD
from tests.e2e.browser.user import StartUser, User, start_user
from tests.support.backups import repositories
from tests.support.backups.lab import set_up_backups
from tests.support.backups.servers import sftp_server
from tests.support.lab import replicated_directory
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.pair import GatewayCluster

__all__ = ["start_user"]
pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

DOCUMENT = "/srv/docs/-보고서, [final] *.txt"
"""The name would go wrong as an option, as a pattern or in a list."""
PASSPHRASE = "a7%x $HOME #암호 'q' \\n @"


@pytest.fixture
def shop() -> Iterator[Cluster]:
    """Yield a pair whose group ``shop`` runs on n1 and has 301 documents."""
    with lab_or_skip() as lab:
        cluster = GatewayCluster(lab)
        cluster.start()
        replicated_directory.mount_node_disks(cluster)
        write_documents(cluster, "intact")
        cluster.wait_ready()
        cluster.apply(replicated_directory.manifest(firstCopy="n1"))
        assert cluster.wait_redundant("shop", timeout=90) == "n1"
        yield cluster


def write_documents(cluster: Cluster, text: str) -> None:
    script = f'mkdir -p /srv/docs; cd /srv/docs; for name in "$0" $(seq 300); do echo {text} >"$name"; done'
    cluster.machine("n1").run("sh", "-c", script, DOCUMENT)


def take_first_backup(cluster: Cluster) -> str:
    """Return the repository."""
    backups = set_up_backups(cluster, "shop")
    cluster.hasys("data", "backup", "shop", timeout=90)
    return str(backups.path)


def read(cluster: Cluster, *paths: str) -> list[str]:
    return cluster.machine("n1").run("cat", *paths).split()


def open_group(user: User) -> BackupsPage:
    user.log_in("/clusters/demo/groups/shop")
    return BackupsPage(user.page, user.language, "shop", user.approver("n1"))


def test_alert_leads_to_the_restore_of_the_last_intact_backup(shop: Cluster, start_user: StartUser) -> None:
    take_first_backup(shop)
    user = start_user(shop, "admin", "en")
    ui = open_group(user)
    write_documents(shop, "encrypted")
    ui.follow("data.open")
    ui.back_up()
    ui.follow_alert()
    ui.restore_before_change()
    assert read(shop, DOCUMENT, "/srv/docs/1") == ["intact", "intact"]
    user.manager.receiver.wait("MassChangeDetected", 0)


@pytest.mark.deep
def test_backups_are_set_up_with_approvals_and_leave_no_passphrase(shop: Cluster, start_user: StartUser) -> None:
    user = start_user(shop, "operator", "ko")
    ui, repository = open_group(user), str(shop.lab.record.data / "repository")
    ui.plan_setup(repository, PASSPHRASE)
    ui.inspect("setup")
    ui.submit("data.setUp")
    expect(ui.main.get_by_role("table").get_by_role("row")).to_have_count(2)
    restic = ["restic", "--no-cache", "-r", repository, "dump", "latest", "/srv/docs/1"]
    assert subprocess.check_output(restic, input=PASSPHRASE, text=True).endswith("intact\n")
    tasks = load(shop.folder / "n1/node.yaml").data_dir / "tasks"
    assert list(tasks.glob("*/task"))
    stored = [file for file in (*tasks.rglob("*"), *user.manager.home.rglob("*"), user.manager.log) if file.is_file()]
    assert not [file for file in stored if PASSPHRASE.encode() in file.read_bytes()]
    assert PASSPHRASE[:5] not in ui.page.content() + ui.page.evaluate("JSON.stringify([localStorage, sessionStorage])")
    assert ui.faults == []


@pytest.mark.deep
def test_the_key_of_an_sftp_server_is_confirmed_before_its_first_use(shop: Cluster, start_user: StartUser) -> None:
    ui, client, root = open_group(start_user(shop, "admin", "ko")), shop.lab.client, shop.lab.record.data / "sftp"
    root.mkdir()
    with ExitStack() as stack:
        location, keys = in_netns(client.netns, lambda: stack.enter_context(sftp_server(root, client.address())))
        fingerprint = subprocess.check_output(["ssh-keygen", "-lf", root / "host.pub"], text=True).split()[1]
        statement, group_url = ui.input("data.trustHostKey", fingerprint=fingerprint), ui.page.url

        ui.open_repository(location, repositories.PASSPHRASE)
        authorize(ui.page, "ko", statement, PASSWORD)
        expect(button(ui.form, "ko", "data.listBackups")).to_be_disabled()
        statement.check()
        ui.inspect("sftp-repository")
        ui.input("data.sshKey").fill(keys["ssh-key"])
        ui.click("data.listBackups")
        ui.wait_for(ui.main.get_by_text(ui.text("data.emptyRepository")))

        ui.page.goto(group_url)
        ui.plan_setup(location, repositories.PASSPHRASE)
        expect(ui.form.get_by_role("status")).to_contain_text(fingerprint)
        expect(button(ui.form, "ko", "data.setUp")).to_be_disabled()
        statement.check()
        ui.inspect("sftp-setup")
        refusal = ui.submit("data.setUp", state="Failed")
        (root / "client.pub").write_text(next(line for line in refusal.splitlines() if "ssh-ed25519" in line))
        ui.submit("data.setUp")
        expect(ui.main.get_by_role("table").get_by_role("row")).to_have_count(2)
    assert ui.faults == []


@pytest.mark.deep
def test_problems_are_shown_and_backups_are_changed_and_turned_off(shop: Cluster, start_user: StartUser) -> None:
    repository = take_first_backup(shop)
    user = start_user(shop, "admin", "ko")
    ui = open_group(user)
    write_documents(shop, "encrypted")
    ui.follow("data.open")
    ui.back_up()
    ui.follow_alert()
    ui.inspect("change")
    ui.click("data.intended")
    expect(ui.main).not_to_contain_text(ui.text("data.massChangeTitle"))

    ui.click("data.change")
    ui.input("data.keep").select_option(label="7일")
    ui.submit("data.save", is_dangerous=True)
    expect(ui.main).to_contain_text("7일")

    shop.machine("n1").run("mv", repository, f"{repository}-gone")
    ui.click("repair.backup")
    assert repository in ui.finish("Failed")
    ui.follow("menu.backups")
    expect(ui.main).to_contain_text(ui.text("alert.backup"))
    ui.inspect("overview")
    user.manager.receiver.wait("GroupBackupFailed", 0)

    ui.follow("data.open")
    ui.click("data.turnOff")
    ui.submit("data.turnOff", is_dangerous=True)
    expect(button(ui.main, "ko", "data.setUp")).to_be_visible()
    # The Korean message ends with restic's own output, which is never translated.
    is_quotation = re.compile(rf"English: {re.escape(repository)}: [^A-Za-z]+ \(Fatal: [^)]*\)").fullmatch
    assert [fault for fault in ui.faults if not is_quotation(fault)] == []


@pytest.mark.deep
def test_files_a_copy_and_a_time_are_restored_with_an_undo(shop: Cluster, start_user: StartUser) -> None:
    take_first_backup(shop)
    ui, copy = open_group(start_user(shop, "admin", "en")), str(shop.lab.record.data / "copy")
    now = ui.page.evaluate("new Date().toLocaleString('sv').replace(' ', 'T')")
    write_documents(shop, "encrypted")
    ui.follow("data.open")

    ui.click("data.restore")
    ui.input("data.scope_files").check()
    ui.form.get_by_role("button", name="/srv/").click()
    ui.wait_for(documents := ui.form.get_by_role("button", name="docs/"))
    documents.click()
    ui.wait_for(ui.form.get_by_text(ui.text("data.moreFiles", number="101")))
    ui.input("data.filter").fill("FINAL")
    ui.form.get_by_role("checkbox", name=DOCUMENT).check()
    ui.show_plan()
    ui.inspect("files")
    ui.submit("data.restore")
    assert read(shop, DOCUMENT, "/srv/docs/1") == ["intact", "encrypted"]

    ui.click("data.restore")
    ui.input("data.scope_copy").check()
    ui.input("data.directory", node="n1").fill(copy)
    ui.show_plan()
    ui.submit("data.restore")
    assert read(shop, f"{copy}/srv/docs/1", "/srv/docs/1") == ["intact", "encrypted"]

    ui.click("data.restore")
    ui.input("data.point").select_option("")
    ui.form.locator("input[type=datetime-local]").fill(now.removesuffix(":00"))
    ui.show_plan()
    ui.inspect("time")
    ui.submit("data.restore", is_dangerous=True)
    assert read(shop, "/srv/docs/1") == ["intact"]
    ui.inspect("restored")

    ui.click("data.undo")
    ui.show_plan()
    ui.submit("data.undo", is_dangerous=True)
    assert read(shop, DOCUMENT, "/srv/docs/1") == ["intact", "encrypted"]
    assert ui.faults == []


@pytest.mark.deep
def test_operator_tests_a_backup_and_keeps_a_copy_without_approval(shop: Cluster, start_user: StartUser) -> None:
    take_first_backup(shop)
    ui = open_group(start_user(shop, "operator", "ko"))
    now = ui.page.evaluate("new Date().toLocaleString('sv').replace(' ', 'T')")
    write_documents(shop, "encrypted")
    ui.follow("data.open")

    def run_drill() -> None:
        button(ui.form, "ko", "action.drill").click()
        expect(ui.page.get_by_role("dialog")).to_contain_text(
            ui.text("drill.proven", node="n2"), timeout=TASK_TIMEOUT_MS
        )
        button(ui.page, "ko", "action.close").last.click()

    ui.click("data.test")
    run_drill()
    ui.click("data.testOrCopy")
    ui.input("data.point").select_option("")
    ui.form.locator("input[type=datetime-local]").fill(now.removesuffix(":00"))
    ui.input("data.keepRunning").select_option(label="2시간")
    ui.inspect("test")
    run_drill()
    expect(ui.main).to_contain_text("hasys doctor drill shop --exec")
    ui.inspect("copy")
    ui.click("data.stopCopy")
    expect(ui.main).not_to_contain_text(ui.text("data.copy"))
    until(lambda: "sandbox" not in shop.status()["groups"][0], 30, "the sandbox to end")
    assert ui.faults == []
