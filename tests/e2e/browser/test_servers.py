"""Test the jobs on nodes in the browser, on machines with systemd, while a client writes to a replicated directory.

The cluster is the README's pair unless a test says otherwise. The manager runs on n2 as ``hasys manager install`` sets
it up.
"""

import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from hasys.lab import booted
from hasys.lab.cluster import group_manifest, hasys_command
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until
from tests.e2e.browser import servers as flows
from tests.e2e.browser.page_texts import page_text
from tests.e2e.browser.servers import Rights, click, open_nodes, wait_for
from tests.e2e.manual import browser as ui
from tests.proofs import proves
from tests.support.lab import replicated_directory as workload
from tests.support.lab.booted import wait_booted
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Lab
from tests.support.lab.joining import JOIN_COMMAND_PATTERN, hasys
from tests.support.lab.router import GATEWAY_OPTIONS, Router

pytestmark = [pytest.mark.lab, pytest.mark.deep, pytest.mark.timeout(600)]

PASSWORD = "correct horse battery staple"
ADMINISTRATOR = Rights(PASSWORD)
WITH_WITNESS = pytest.mark.parametrize("site", [{"has_witness": True}], indirect=True)
INSTALL_WORKER = r"""
printf '[Service]\nExecStart=/bin/sleep infinity\n' >/etc/systemd/system/worker.service; systemctl daemon-reload
"""
WORKER = (
    "{apiVersion: hasys/v1, kind: SystemdUnit, metadata: {name: worker, group: shop}, spec: {unit: worker.service}}"
)


class Site:
    """The cluster ``shop`` with the group ``shop``, and a client that records each acknowledged write."""

    def __init__(self, lab: Lab, *, has_witness: bool = False, ceiling: str = "admin") -> None:
        self.lab, self.ceiling, self.rebooted = lab, ceiling, list[str]()
        lab.record.data.chmod(0o711)  # The manager's user must be able to traverse it.
        machines = {name: self.boot(name) for name in ("n1", "n2", "w")[: 3 if has_witness else 2]}
        members = [f"--{'witness' if n == 'w' else 'node'}={n}={','.join(_addresses(m))}" for n, m in machines.items()]
        if not has_witness:
            Router(lab)
        init = ("init", "--cluster", "shop", *members, *(() if has_witness else GATEWAY_OPTIONS))
        for name, join in JOIN_COMMAND_PATTERN.findall(hasys(machines["n1"], *init)):
            hasys(machines[name], *join.split())
        self.hasys("apply", "-f", "-", feed=workload.manifest())
        self.link = ui.find_link(self.hasys("manager", "install", "--start", "--ceiling", ceiling, "--yes"))
        self._acknowledgements = lab.record.data / "acknowledged"
        self._acknowledgements.touch()
        script = f"exec python3 -c '{workload.CLIENT_SCRIPT}' 0 {workload.VIP} > {self._acknowledgements}"
        lab.client.spawn("sh", "-c", script.replace("0.002", "0.05"))
        self.wait_serving()

    def boot(self, name: str) -> Machine:
        """Boot a machine that keeps its files, and whose hasys is not configured."""
        # systemd needs a shared /run to pass credentials to a service, but sets that up only outside containers.
        command = ("sh", "-c", 'mount --make-shared /run; exec "$@"', "sh")
        host = len(self.lab.machines) + 1
        machine = self.lab.machine(
            name, host, (*command, *booted.boot(str(self.lab.record.data), whole=True)), pid1=True
        )
        wait_booted(machine)
        # Hide the host's files. With a copy of them on every node, the group would wait for the choice of a replica.
        machine.run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", workload.PATH)
        booted.disk_at(machine, workload.PATH)
        return machine

    def hasys(self, *arguments: str, feed: str | None = None) -> str:
        return hasys(self.lab.machines["n2"], *arguments, feed=feed)

    def wait_serving(self) -> None:
        """Wait until the client's writes are acknowledged."""
        count = len(self._acknowledgements.read_text().split())
        until(lambda: len(self._acknowledgements.read_text().split()) > count + 5, 90, "the client to be served")

    def assert_has_all_writes(self, machine: Machine) -> None:
        """Check that the client is served, and that the machine's replica has every write that was acknowledged."""
        self.wait_serving()
        acknowledged = set(self._acknowledgements.read_text().split()[:-1])
        assert acknowledged <= set((machine.disk / "own/-srv.disk/journal").read_text().split())

    def finish_reboots(self) -> None:
        """Power on a machine that has shut down, as its firmware would. No other machine may be off."""
        for name in [name for name, machine in self.lab.machines.items() if not machine.on]:
            assert sum(not machine.on for machine in self.lab.machines.values()) == 1
            self.lab.power_off(name)
            self.lab.power_on(name)
            self.rebooted.append(name)

    def wait_ready_for_patching(self) -> None:
        def is_ready() -> bool:
            try:
                return bool(self.hasys("cluster", "patch", "--dry-run", "--reboot"))
            except LabError:
                return False

        until(is_ready, 90, "the group to be redundant", every=1)


def _addresses(machine: Machine) -> list[str]:
    return [machine.address(), machine.address(1)]


def _run_on(machine: Machine) -> flows.RunCommand:
    return lambda command: hasys(machine, *shlex.split(command)[1:])


@pytest.fixture
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    with lab_or_skip() as lab:
        yield Site(lab, **getattr(request, "param", {}))
        for name, machine in lab.machines.items():  # pytest shows this if the test has failed.
            files = "/etc/hasys/shop/*/data/{tasks,jobs}/*/{output,errors}"
            outputs = machine.run("bash", "-c", f"tail {files} 2>/dev/null; true") if machine.on else ""
            print(f"--- {name}\n{machine.tail(25)}\n{outputs}")


@pytest.fixture
def tab(site: Site, browser: Browser, tmp_path: Path) -> Iterator[Page]:
    """Yield the page of the manager's first administrator, in a browser on the lab's client."""
    hosts = {"n2": site.lab.machines["n2"].address()}
    with ui.browser_in(f"/run/netns/{site.lab.client.netns}", hosts, tmp_path, browser.browser_type) as inside:
        yield ui.redeem_link(inside, site.link, username="kim", password=PASSWORD)
        ui.close_tabs(inside)


def _switch_to_korean(tab: Page) -> None:
    tab.evaluate("localStorage.setItem('hasys-language', 'ko')")
    tab.reload()


def _finish_task(tab: Page, rights: Rights = ADMINISTRATOR) -> Locator:
    """Wait until the task in the dialog has succeeded, and return the dialog's content."""
    ended = tab.locator("[data-task-state=Succeeded], [data-task-state=Failed]")
    wait_for(tab, "en", ended, rights)
    assert ended.get_attribute("data-task-state") == "Succeeded", ended.inner_text()
    return ended


@proves("A18", "A22", "F12")
@pytest.mark.parametrize("site", [{"ceiling": each} for each in ("admin", "operator")], indirect=True)
def test_node_settings_reach_every_server_only_with_the_rights_of_root(site: Site, tab: Page, tmp_path: Path) -> None:
    n2, approvals = site.lab.machines["n2"], []

    def approve(command: str) -> None:
        approvals.append(command)
        n2.spawn(*hasys_command(), *command.split()[1:], "--yes")

    rights = Rights(PASSWORD, approve)
    _switch_to_korean(tab)
    open_nodes(tab, "ko", "n1")
    click(tab, "ko", "settings.tab_nodes")
    tab.get_by_label(page_text("ko", "nodeSettings.target")).select_option("")
    if site.ceiling == "operator":
        click(tab, "ko", "nodeSettings.load")
    reboot = tab.get_by_label(page_text("ko", "nodeSettings.field_reboot"), exact=True)
    wait_for(tab, "ko", reboot, rights)
    reboot.check()
    tab.get_by_label(page_text("ko", "nodeSettings.field_commonStart_command")).fill("/bin/echo '시작 1'")
    tab.screenshot(path=tmp_path / "node-settings.png", full_page=True)
    click(tab, "ko", "nodeSettings.save")
    wait_for(tab, "ko", tab.locator("[data-task-state=Succeeded], [data-task-state=Failed]"), rights)
    for node in ("n1", "n2"):
        shown = site.hasys("config", "show", node)
        assert "systemctl reboot" in shown
        assert "/bin/echo '시작 1'" in shown
    assert len(approvals) == (2 if site.ceiling == "operator" else 0)
    site.wait_serving()


@proves("A17")
def test_detection_time_of_two_nodes_with_takeovers_is_changed_in_the_form(site: Site, tab: Page) -> None:
    open_nodes(tab, "en", "n1")
    click(tab, "en", "settings.tab_nodes")
    tab.get_by_role("tab", name="Failure detection").click()
    tab.get_by_role("switch", name="Set the detection time yourself").check()
    tab.get_by_role("textbox", name="Interval").first.fill("2s")
    tab.get_by_role("textbox", name="Missed heartbeats").fill("10")
    click(tab, "en", "review.open")
    tab.get_by_role("button", name="Save", exact=True).click()
    wait_for(tab, "en", tab.get_by_text("0 unsaved changes"), ADMINISTRATOR, seconds=30)
    until(
        lambda: "detection 20s (2s x 10)" in " ".join(site.hasys("status", "-o", "wide").split()),
        60,
        "the new time",
        every=1,
    )
    site.wait_serving()


def _remove(tab: Page, node: str) -> None:
    open_nodes(tab, "en", node)
    click(tab, "en", "servers.remove")
    tab.get_by_label(f"Type {node} to confirm").fill(node)
    ui.confirm(tab, "Remove node")
    _finish_task(tab).get_by_role("button", name="Close").click()


def _renew_and_diagnose(tab: Page, node: str) -> None:
    open_nodes(tab, "en", node)
    click(tab, "en", "servers.renew")
    expect(_finish_task(tab)).to_contain_text("renewed until")
    ui.confirm(tab, "Close")
    click(tab, "en", "servers.doctor")
    expect(tab.get_by_role("log").first).to_contain_text("node certificate")


@pytest.mark.parametrize(
    ("site", "order"), [({}, ["n2", "n1"]), ({"has_witness": True}, ["n2", "w", "n1"])], indirect=["site"]
)
def test_patch_run_reboots_its_own_node_and_that_of_the_manager(site: Site, tab: Page, order: list[str]) -> None:
    """The second cluster has a witness, because a witness has no agent and runs its jobs through its store."""
    site.wait_ready_for_patching()
    command = "echo patched >>/root/runs"
    flows.patch_all_servers(tab, "en", command, "Always", ADMINISTRATOR, meanwhile=site.finish_reboots)
    assert site.rebooted == order
    assert [site.lab.machines[name].run("cat", "/root/runs").split() for name in order] == [["patched"]] * len(order)
    site.assert_has_all_writes(site.lab.machines["n1"])


@pytest.mark.parametrize("site", [{"ceiling": "operator"}], indirect=True)
def test_approved_patch_run_stops_at_a_failure_and_continues(site: Site, tab: Page) -> None:
    n1, n2 = site.lab.machines["n1"], site.lab.machines["n2"]
    rights = Rights(approve=lambda command: n1.spawn(*hasys_command(), *command.split()[1:], "--yes"))
    site.wait_ready_for_patching()
    n2.run("touch", "/root/broken")
    _switch_to_korean(tab)
    flows.start_patching(tab, "ko", "if [ -e /root/broken ]; then echo no space left; exit 1; fi", "Never")
    stopped = tab.locator("[data-run-state=Stopped]")
    wait_for(tab, "ko", stopped, rights)
    expect(stopped.get_by_text("no space left", exact=True)).to_be_visible()
    expect(stopped.get_by_role("alert")).not_to_contain_text("failed")
    expect(stopped.get_by_role("listitem").last).to_contain_text(page_text("ko", "servers.pending"))

    n2.run("rm", "/root/broken")
    click(tab, "ko", "servers.continue")
    wait_for(tab, "ko", tab.get_by_text(page_text("ko", "patch.finished")), rights)
    site.assert_has_all_writes(n1)


@proves("F16")
@WITH_WITNESS
def test_first_server_is_replaced_and_another_is_added_and_removed(site: Site, tab: Page) -> None:
    """The cluster has a witness, because the successor in a pair cannot have a new name."""
    site.wait_ready_for_patching()
    n3, n4 = site.boot("n3"), site.boot("n4")
    site.lab.power_off("n1")
    site.wait_serving()
    flows.replace_server(tab, "en", "n1", "n3", _addresses(n3), _run_on(n3), ADMINISTRATOR)
    site.assert_has_all_writes(n3)
    settings = site.lab.machines["n2"].run("cat", "/var/lib/hasys-manager/clusters/shop/client.yaml")
    assert f"{n3.address()}:" in settings

    flows.add_server(tab, "en", "n4", _addresses(n4), _run_on(n4), ADMINISTRATOR, groups=["shop"])
    site.assert_has_all_writes(n4)
    _remove(tab, "n4")
    assert "n4" not in site.hasys("node", "list")
    site.assert_has_all_writes(n3)


@WITH_WITNESS
def test_new_machines_get_the_software_in_a_cluster_with_a_witness(site: Site, tab: Page, tmp_path: Path) -> None:
    """The cluster has a witness, because a pair accepts no observer and has a replacement procedure of its own."""
    for node in ("n1", "n2"):
        site.lab.machines[node].run("sh", "-ec", INSTALL_WORKER)
    site.hasys("apply", "-f", "-", "--wait", feed=WORKER)
    site.wait_ready_for_patching()
    site.lab.power_off("n1")
    successor = site.boot("n3")
    site.wait_serving()
    replace = ("node", "replace", "n1", "n1", "--address", ",".join(_addresses(successor)), "--timeout", "1s")
    script = 'env -u HASYS_CONTEXT "$@"; test $? = 4'
    ((_, join),) = JOIN_COMMAND_PATTERN.findall(
        site.lab.machines["n2"].run("sh", "-c", script, "sh", *hasys_command(), *replace, timeout=90)
    )
    hasys(successor, *join.split())
    until(lambda: "Drained" in site.hasys("status"), 60, "the late machine to be drained", every=1)
    tab.goto(tab.url.rstrip("/") + "/clusters/shop")
    click(tab, "en", "servers.continue")
    expect(tab.get_by_text(page_text("en", "servers.resumeIntro", node="n1"))).to_be_visible()
    expect(tab.get_by_label(page_text("en", "servers.install"))).to_be_checked()
    tab.get_by_label("Type n1 to confirm").fill("n1")
    click(tab, "en", "servers.replace")
    wait_for(tab, "en", tab.get_by_text(page_text("en", "servers.joined", node="n1")), ADMINISTRATOR)
    site.hasys("switchover", "shop", "--to", "n1")
    successor.run("systemctl", "is-active", "worker")

    n4, command = site.boot("n4"), tab.get_by_text(flows.JOIN_COMMAND)
    _switch_to_korean(tab)
    flows.describe_new_server(tab, "ko", "n4", _addresses(n4), role="Observer", groups=["shop"])
    tab.get_by_label(page_text("ko", "servers.install")).uncheck()
    tab.screenshot(path=tmp_path / "form.png", full_page=True)
    click(tab, "ko", "servers.add")
    wait_for(tab, "ko", command, ADMINISTRATOR)
    _run_on(n4)(command.inner_text())
    wait_for(tab, "ko", tab.locator("[data-failure]"), ADMINISTRATOR)
    expect(tab.get_by_text("/etc/systemd/system/worker.service")).to_be_visible()
    tab.screenshot(path=tmp_path / "plan.png", full_page=True)
    n4.run("test", "!", "-e", "/etc/systemd/system/worker.service")
    click(tab, "ko", "servers.installAndContinue")
    wait_for(tab, "ko", tab.get_by_text(page_text("ko", "servers.joined", node="n4")), ADMINISTRATOR)
    site.hasys("switchover", "shop", "--to", "n4")
    n4.run("systemctl", "is-active", "worker")
    site.assert_has_all_writes(n4)


@proves("F16")
def test_two_nodes_change_their_policy_and_replace_the_lost_peer(site: Site, tab: Page) -> None:
    site.hasys("apply", "-f", "-", feed=workload.manifest(bothMayWrite=True))
    site.wait_ready_for_patching()
    tab.goto(tab.url.rstrip("/") + "/clusters/shop")
    click(tab, "en", "policy.change")
    tab.get_by_role("radio", name="alone-allowed").check()
    tab.get_by_label(page_text("en", "policy.confirmAlone")).check()
    click(tab, "en", "policy.change")
    _finish_task(tab)
    site.wait_ready_for_patching()

    successor = site.boot("n3")
    site.lab.power_off("n1")
    site.wait_serving()
    _switch_to_korean(tab)
    flows.replace_server(tab, "ko", "n1", "n1", _addresses(successor), _run_on(successor), ADMINISTRATOR)
    site.assert_has_all_writes(successor)


def test_mistyped_witness_is_removed_and_added_with_a_second_token(site: Site, tab: Page) -> None:
    witness, command = site.boot("w"), tab.get_by_text(flows.JOIN_COMMAND)
    flows.submit_new_server(tab, "en", "w", ["no address"], role="Witness")
    wait_for(tab, "en", tab.locator("[data-failure]"), ADMINISTRATOR)
    flows.submit_new_server(tab, "en", "w", ["10.77.0.99", "10.78.0.99"], role="Witness")
    wait_for(tab, "en", command, ADMINISTRATOR)
    ui.navigate(tab, "shop")
    expect(tab.get_by_text(page_text("en", "policy.inProgress"))).to_be_visible()
    assert "policy change" in site.lab.machines["n1"].run("sh", "-c", '"$@" doctor || true', "sh", *hasys_command())
    _remove(tab, "w")

    flows.submit_new_server(tab, "en", "w", _addresses(witness), role="Witness")
    wait_for(tab, "en", command, ADMINISTRATOR)
    first = command.inner_text()
    click(tab, "en", "servers.newToken")
    wait_for(tab, "en", command.filter(has_not_text=first), ADMINISTRATOR)
    flows.join_new_machine(tab, "en", "w", _run_on(witness), ADMINISTRATOR)
    _renew_and_diagnose(tab, "w")
    site.wait_ready_for_patching()
    site.lab.power_off("n1")
    site.assert_has_all_writes(site.lab.machines["n2"])


def test_downloaded_backup_is_restored_and_nodes_are_diagnosed(site: Site, tab: Page, tmp_path: Path) -> None:
    site.wait_ready_for_patching()
    tab.goto(tab.url.rstrip("/") + "/clusters/shop")
    click(tab, "en", "servers.support")
    expect(_finish_task(tab).get_by_role("button", name="hasys-support")).to_be_visible()
    ui.confirm(tab, "Close")
    click(tab, "en", "backup.title")
    for label in ("Passphrase", "Confirm passphrase"):
        tab.get_by_label(label, exact=True).fill(PASSWORD)
    click(tab, "en", "backup.create")
    with tab.expect_download() as download:
        _finish_task(tab).get_by_role("button", name=".backup").click()
    download.value.save_as(file := tmp_path / "shop.backup")
    assert b"PRIVATE KEY" not in file.read_bytes()
    ui.confirm(tab, "Close")

    site.hasys("apply", "-f", "-", feed=group_manifest("later"))
    tab.locator("input[type=file]").set_input_files(file)
    tab.get_by_label(page_text("en", "backup.filePassphrase")).fill(PASSWORD)
    tab.get_by_label("Type shop to confirm").fill("shop")
    click(tab, "en", "backup.restoreButton")
    _finish_task(tab)
    ui.confirm(tab, "Close")
    assert "later" not in site.hasys("config", "get", "groups")
    site.wait_ready_for_patching()
    site.assert_has_all_writes(site.lab.machines["n2"])
    _renew_and_diagnose(tab, "n1")
