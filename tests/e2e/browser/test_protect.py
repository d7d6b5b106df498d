"""Protect a MariaDB server that has data, on machines with systemd, using only the browser."""

import json
import re
import shlex
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from hasys.lab import booted
from hasys.lab.cluster import CommandFailed
from hasys.lab.played import missing_packages
from hasys.lab.shell import LabError, until
from tests.e2e.browser import protecting
from tests.e2e.browser.navigation import visit
from tests.e2e.browser.page_texts import page_text
from tests.e2e.browser.protecting import click, finish_task, open_manager
from tests.support.lab.booted import skip_without_systemd
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.pair import GatewayCluster

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(900)]

ADDRESS = "10.77.0.100"
EXISTING_SERVER = """
sed -i 's/^bind-address.*/bind-address = 0.0.0.0/' /etc/mysql/mariadb.conf.d/50-server.cnf
systemctl enable --now mariadb
mariadb -e "create database shop; create table shop.orders (item text); insert into shop.orders values ('keyboard');
  create user app; grant all on shop.* to app"
"""
NOTES_UNIT = "[Service]\nUser=notes\nExecStart=/usr/bin/python3 -m http.server 8000 --directory /srv/notes\n"
APPLICATION = r"""
cd /etc/systemd/system
serve='[Service]\nExecStart=/usr/bin/python3 -m http.server --directory /srv/notes'
printf "[Unit]\nWants=search.service\nAfter=search.service\n$serve 8000\n" >notes.service
printf "$serve --bind 127.0.0.1 8001\n" >search.service
printf '[Service]\nType=oneshot\nExecStart=/bin/touch /srv/notes/digest\n' >digest.service
printf '[Timer]\nOnCalendar=daily\n[Install]\nWantedBy=timers.target\n' >digest.timer
echo '<title>Notes</title>' >/srv/notes/index.html
systemctl daemon-reload; systemctl start notes; systemctl enable --now digest.timer
"""
WORKER = r"""
printf '[Service]\nExecStart=/bin/sleep infinity\n' >/etc/systemd/system/worker.service; systemctl start worker
"""
WRITE_AS_THE_SERVICE = """
echo $$ >/sys/fs/cgroup$(systemctl show -P ControlGroup notes)/cgroup.procs
setsid -f sh -c 'echo paid; echo draft >&2; for i in $(seq 400); do touch /srv/*/1; sleep 2; done' \\
  >/srv/invoices/1 2>/srv/drafts/1 </dev/null
"""


@pytest.fixture
def servers() -> Iterator[Cluster]:
    """Yield the README's pair, on machines that run systemd."""
    with lab_or_skip() as lab:
        cluster = GatewayCluster(lab)
        lab.record.data.chmod(0o711)
        with skip_without_systemd():
            booted.start(cluster, whole=True)
        cluster.wait_ready(90)
        yield cluster


def shell(cluster: Cluster, node: str, script: str) -> str:
    return cluster.machine(node).run("sh", "-ec", script, timeout=240)


def query(cluster: Cluster, host: str, statement: str) -> list[str]:
    """Run a statement as a client as soon as the server accepts connections, and return the orders."""

    def attempt() -> list[str]:
        try:
            client = ("mariadb", "-h", host, "-u", "app", "--connect-timeout=2", "shop", "-NBe")
            return cluster.lab.client.run(*client, f"{statement}; select item from orders order by item").split()
        except LabError:
            return []

    return until(attempt, 90, f"the database at {host}")


def test_mariadb_keeps_its_data_through_protection_a_module_change_and_removal(
    browser: Browser, servers: Cluster
) -> None:
    if missing_packages(["mariadb-server"]):
        pytest.skip("needs mariadb-server: make deep")
    for node in servers.nodes:
        for directory in ("/var/lib/mysql", "/etc/mysql"):
            booted.disk_at(servers.machine(node), directory)
    shell(servers, "n1", EXISTING_SERVER)
    with open_manager(browser, servers, "ko") as page:
        group = protecting.protect_service(page, "ko", address=ADDRESS, name="고객 DB")
        assert group == "gogaek-db"
        assert query(servers, ADDRESS, "insert into orders values ('mouse')") == ["keyboard", "mouse"]

        visit(page, f"/clusters/demo/groups/{group}/settings?tab=module")
        page.get_by_text(page_text("ko", "new.advanced"), exact=True).click()
        page.get_by_role("switch").uncheck(force=True)
        click(page, "ko", "proposal.preview")
        protecting.wait_for_proposal(page, "ko")
        click(page, "ko", "settings.moduleApply")
        finish_task(page, "ko")
        stored = servers.hasys("config", "get", "group", group, "-o", "yaml")
        assert re.search("check-address: .?no", stored)
        assert "고객 DB" in stored

        servers.wait_redundant(group, timeout=90)
        servers.hasys("switchover", group, "--to", "n2", timeout=90)
        protecting.unprotect_service(page, "ko", group)
    assert query(servers, servers.machine("n2").address(), "do 0") == ["keyboard", "mouse"]


def test_protected_mariadb_restarts_and_changes_its_address(browser: Browser, servers: Cluster) -> None:
    def hasys(command: str) -> str:
        print(command, output := servers.hasys(*command.split(), timeout=200), sep="\n")
        return output

    def server_pid() -> str:
        return shell(servers, "n1", "systemctl show -P MainPID mariadb")

    def list_warnings() -> list[str]:
        events = json.loads(servers.hasys("config", "get", "events", "-g", "crm", "-o", "json"))["items"]
        return sorted(event["message"] for event in events if event["type"] != "Normal")

    def bind_to(address: str) -> None:
        shell(servers, "n1", f"sed -i 's/^bind-address.*/bind-address = {address}/' /etc/mysql/*/50-server.cnf")

    if missing_packages(["mariadb-server"]):
        pytest.skip("needs mariadb-server: make deep")
    for node in servers.nodes:
        for directory in ("/var/lib/mysql", "/etc/mysql"):
            booted.disk_at(servers.machine(node), directory)
    shell(servers, "n1", EXISTING_SERVER)
    protect = f"protect mariadb --group crm --address {ADDRESS} --proof none --yes"
    servers.machine("n1").run(*servers.command(*protect.split()), timeout=240)
    servers.wait_redundant("crm", timeout=90)
    second, third = "10.77.0.110", "10.77.0.111"
    watch = servers.lab.watch([ADDRESS, second, third], ["n1", "n2"])
    pids, warnings, epoch = {server_pid()}, list_warnings(), servers.group("crm")["epoch"]
    with open_manager(browser, servers, "ko") as page:
        visit(page, "/clusters/demo/groups/crm")
        for key in ("action.restartGroup", "action.restartProgram"):
            if key == "action.restartGroup":
                click(page.get_by_role("main"), "ko", "action.more")
                page.get_by_role("menuitem", name=page_text("ko", key), exact=True).click()
            else:
                page.locator("button[aria-pressed]").filter(has_text="crm-server").click()
                click(page, "ko", key)
            click(dialog := page.get_by_role("dialog"), "ko", key)
            expect(dialog.get_by_text(page_text("ko", "action.done"), exact=True)).to_be_visible(timeout=90_000)
            dialog.get_by_role("button", name=page_text("ko", "action.close")).last.click()
            pids.add(server_pid())
        visit(page, "/clusters/demo/groups/crm/settings")
        click(page, "ko", "address.change")
        page.get_by_label(page_text("ko", "address.new")).fill(second)
        click(page, "ko", "address.check")
        expect(dialog.get_by_role("status")).to_contain_text(f"{ADDRESS}/24 -> {second}/24", timeout=90_000)
        click(dialog, "ko", "address.change")
        finish_task(page, "ko")
        expect(page.get_by_text(f"{second}/24", exact=True)).to_be_visible()
    assert len(pids | {server_pid()}) == 3, "each button restarts the server, and the change of address does not"
    assert query(servers, second, "insert into orders values ('mouse')") == ["keyboard", "mouse"]
    assert f" {ADDRESS}/" not in shell(servers, "n1", "ip -o address")
    assert list_warnings() == warnings

    with pytest.raises(CommandFailed, match="already in use"):
        hasys("config set crm address=10.77.0.200")  # The client has this address.
    bind_to(second)
    hasys("restart crm mariadb")
    assert "50-server.cnf" in hasys(f"config set crm address={third} --dry-run")
    with pytest.raises(CommandFailed, match="both addresses"):
        hasys(f"config set crm address={third}")
    assert query(servers, second, "do 0") == ["keyboard", "mouse"]
    bind_to(third)
    hasys(f"config set crm address={third}")
    assert third in hasys("config show crm")
    assert servers.group("crm")["epoch"] == epoch
    servers.wait_redundant("crm", timeout=90)
    servers.lab.power_off("n1")
    assert query(servers, third, "do 0") == ["keyboard", "mouse"]
    watch.assert_never_two()


def test_editor_sees_the_preparation_and_installs_an_own_module_with_approvals(
    browser: Browser, servers: Cluster, tmp_path: Path
) -> None:
    def approve(code: str) -> None:
        servers.hasys("manager", "approve", code, "--yes", timeout=240)

    for node in servers.nodes:
        booted.disk_at(servers.machine(node), "/srv/notes")
        shell(servers, node, f"printf %s {shlex.quote(NOTES_UNIT)} >/etc/systemd/system/notes.service")
    shell(servers, "n1", "useradd -r notes; echo kept >/srv/notes/a; chown -R notes /srv/notes; systemctl start notes")
    servers.hasys("module", "new", str(tmp_path / "notes"))
    servers.hasys("module", "pack", str(tmp_path / "notes"), "--save-to", str(tmp_path / "notes.hasys"))
    with open_manager(browser, servers, "en") as page:
        servers.hasys("manager", "ceiling", "manager", "editor", "--yes")
        visit(page, "/new")
        page.get_by_role("radio", name="n1").check()
        page.get_by_label("Service", exact=True).fill("notes")
        page.get_by_label("Virtual IP").fill(ADDRESS)
        click(page, "en", "proposal.preview")
        protecting.approve_task(page, approve)
        expect(protecting.wait_for_proposal(page, "en")).to_contain_text(re.compile("n2: .*user.* notes"))
        expect(protecting.wait_for_proposal(page, "en")).to_contain_text("/srv/notes is copied from n1")

        uid, gid = shell(servers, "n1", "id -u notes; id -g notes").split()
        shell(servers, "n2", f"groupadd -g {gid} notes; useradd -r -u {uid} -g notes notes")
        page.get_by_role("tab", name="From a module").click()
        page.locator("input[type=file]").set_input_files(tmp_path / "notes.hasys")
        page.get_by_label("The module's author has confirmed").check()
        page.get_by_role("radio", name="n1").check()
        page.get_by_label("Virtual IP (").fill(f"{ADDRESS}/24")
        page.get_by_label("Service name").fill("notes.service")
        page.get_by_label("Data directory").fill("/srv/notes")
        click(page, "en", "proposal.skipPreview")
        finish_task(page, "en", approve)
        expect(page.get_by_role("heading", level=1, name="notes")).to_be_visible()
    servers.wait_redundant("notes", timeout=90)
    assert shell(servers, "n2", "cat /srv/notes/a").strip() == "kept"


def test_wizard_replicates_a_directory_that_the_nodes_do_not_have_yet(browser: Browser, servers: Cluster) -> None:
    for node in servers.nodes:
        booted.disk_at(servers.machine(node), "/srv/disk")
    with open_manager(browser, servers, "en") as page:
        visit(page, "/new?way=questions")
        page.get_by_label("Display name").fill("files")
        page.get_by_label("What to run").first.click()
        page.get_by_role("option", name="Nothing, only data").click()
        page.get_by_label("Directory", exact=True).fill("/srv/disk/files")
        page.get_by_role("radio", name="n2").check()
        page.get_by_role("button", name="Review and save").click()
        expect(page.get_by_role("alert")).to_contain_text("n2 has no directory /srv/disk/files")
        page.get_by_role("button", name="Create as empty directories").click()
        expect(page.get_by_role("alert")).to_have_count(0, timeout=protecting.TASK_TIMEOUT_MS)
        page.get_by_role("button", name="Save", exact=True).click()
        assert servers.wait_redundant("files", timeout=90) == "n2"


def confirm_proposal(page: Page, language: str, screenshots: Path, action: str, *expected: str) -> None:
    """Show the proposal, check its texts, carry it out, and wait for the page of the group."""
    click(page, language, "proposal.preview")
    proposal = protecting.wait_for_proposal(page, language)
    page.screenshot(path=screenshots / f"{action}.png")
    for text in expected:
        expect(proposal).to_contain_text(text)
    click(page, language, action)
    print(finish_task(page, language))
    expect(page.get_by_role("link", name=page_text(language, "protect.addParts"))).to_be_visible()


@pytest.mark.parametrize("language", ["en", "ko"])
def test_application_is_protected_extended_and_fixed(
    browser: Browser, servers: Cluster, language: str, tmp_path: Path
) -> None:
    def wait_for_difference(key: str) -> Locator:
        row = page.get_by_role("listitem").filter(has=page.locator("code", has_text=key)).first
        row.scroll_into_view_if_needed(timeout=120_000)
        page.screenshot(path=tmp_path / f"{Path(key).name}.png")
        return row

    def follow(scope: Page | Locator, key: str) -> None:
        scope.get_by_role("link", name=page_text(language, key)).click()

    for node in servers.nodes:
        booted.disk_at(servers.machine(node), "/srv")  # The agent looks for no data below an overlay.
        shell(servers, node, "mkdir /srv/notes /srv/invoices /srv/drafts")
    shell(servers, "n1", APPLICATION)
    with open_manager(browser, servers, language) as page:
        confirm, units = partial(confirm_proposal, page, language, tmp_path), "notes.service, search.service"
        protecting.describe_service(page, language, node="n1", unit=units, address=ADDRESS, name="notes")
        topics = (page_text(language, f"proposal.topic_{topic}") for topic in ("standby", "proof"))
        confirm("protect.start", "search.service: ", "digest.timer: ", "/srv/notes", *topics)

        first_process = shell(servers, "n1", "systemctl show -P MainPID notes")
        shell(servers, "n2", "sed -i s/8001/8002/ /etc/systemd/system/search.service; systemctl daemon-reload")
        wait_for_difference("search.service")
        click(page, language, "differences.fix")
        confirm("differences.fixApply", "n2: ", "/etc/systemd/system/search.service")
        assert "8001" in shell(servers, "n2", "systemctl show -P ExecStart search")

        shell(servers, "n1", WORKER + WRITE_AS_THE_SERVICE)
        follow(page, "protect.addParts")
        page.get_by_label(page_text(language, "protect.part_unit")).first.fill("worker")
        page.keyboard.press("Enter")
        confirm("protect.change", "worker.service: ")
        follow(wait_for_difference("data:/srv/drafts"), "protect.ignoreReported")
        confirm("protect.change", "/srv/drafts")
        assert shell(servers, "n1", "systemctl show -P MainPID notes") == first_process
        follow(wait_for_difference("data:/srv/invoices"), "protect.addReported")
        confirm("protect.change", "/srv/invoices")
    assert servers.wait_redundant("notes", timeout=90) == "n1"
    servers.hasys("switchover", "notes", "--to", "n2", timeout=90)
    found = shell(servers, "n2", "cat /srv/invoices/1; ls /srv/drafts; systemctl is-active worker")
    assert found.split() == ["paid", "active"]
