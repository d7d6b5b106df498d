"""Test ``hasys data restore`` on a cluster, by what the service sees each time that it starts."""

import json
import os
import shlex
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from hasys.config import LEASE_PORT
from hasys.lab.cluster import CommandFailed, application_manifest, group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from hasys.model.data_restore import BEGUN, CHANGING
from hasys.resources.replicated_directory.restore_marker import read_marker, read_stamp
from hasys.util.files import read_or_empty
from hasys.util.waiting import wait_until
from tests.e2e.install.bare_machine import CommandResult
from tests.e2e.manual.reader import Reader
from tests.proofs import proves
from tests.support.backups.lab import set_up_backups
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.faults import disks
from tests.support.lab.instrumented import Cluster
from tests.support.lab.remote_site import PRIMARY_SITE_MEMBERS, SHOP_PRIORITIES, start_two_sites
from tests.support.lab.replicated_directory import PATH, mount_node_disks
from tests.support.messages import has_message, pattern

pytestmark = pytest.mark.lab
FILES = 200
SETTINGS = f"{PATH}/local/shop.conf"
SERVICE = f"""
import glob, signal, sys
versions = [open(path).read() for path in glob.glob("{PATH}/page*")]
settings = [open(path).read() for path in glob.glob("{SETTINGS}")]
with open(sys.argv[1], "a") as log:
    print(len(versions), *sorted(set(versions + settings)), file=log)
sys.exit(1) if "dead" in versions else signal.pause()
"""
WRITE = f"""
import os, sys
for number in range({FILES}):
    with open(f"{PATH}/page{{number:03}}", "w") as file:
        file.write(sys.argv[1])
    os.utime(file.name, (1, 1))
"""


def settings_manifest(version: str) -> str:
    file = {
        "metadata": {"name": "settings", "group": "shop"},
        "spec": {"path": SETTINGS, "content": version, "after": ["data"]},
    }
    return f"---\n{json.dumps({'apiVersion': 'hasys/v1', 'kind': 'ConfigFile', **file})}\n"


def find_processes(machine: Machine, text: str) -> list[int]:
    return [pid for pid in machine.processes() if text.encode() in read_or_empty(Path(f"/proc/{pid}/cmdline"))]


def suspend_restore(machine: Machine) -> list[int]:
    for pid in (helpers := find_processes(machine, "hasys.features.backups.restore")):
        os.kill(pid, signal.SIGSTOP)
    return helpers


class Site:
    """A group with a backup of the version ``good``. Its service does not declare that it needs the directory."""

    def __init__(
        self, cluster: Cluster, group: str = group_manifest("shop"), has_settings: bool = False, **spec: object
    ) -> None:
        self.cluster, self._log = cluster, cluster.lab.record.data / "starts"
        directory = {
            "metadata": {"name": "data", "group": "shop"},
            "spec": {"path": PATH, "exclude": ["local"], **spec},
        }
        cluster.apply(
            group
            + settings_manifest("good") * has_settings
            + application_manifest(
                ["python3", "-c", SERVICE, str(self._log)],
                name="app",
                group="shop",
                extra={"after": ["settings"] * has_settings},
            )
            + f"---\n{json.dumps({'apiVersion': 'hasys/v1', 'kind': 'ReplicatedDirectory', **directory})}\n"
        )
        self.backups = set_up_backups(cluster, "shop")
        until(self.starts, 30, "the first start")
        self.good = self.backups.take(self.other(self.write("good"))).short_id
        self._log.write_text("")

    def other(self, node: str) -> str:
        return next(name for name in self.cluster.nodes if name != node)

    def write(self, version: str) -> str:
        """Overwrite every file, keeping its size and time, and return the Active."""
        active = self.cluster.wait_redundant("shop", 60)
        self.cluster.machine(active).run("python3", "-c", WRITE, version)
        self.cluster.machine(self.other(active)).run("true")  # This syncs its disk.
        return active

    def set_settings(self, version: str) -> None:
        self.cluster.apply(settings_manifest(version))

    def starts(self) -> list[str]:
        return read_or_empty(self._log).decode().splitlines()

    def expect_start(self, *versions: str) -> None:
        until(self.starts, 90, "the service to start")
        assert set(self.starts()) <= {f"{FILES} {version}" for version in versions}
        self.forget_starts()

    def forget_starts(self) -> None:
        self._log.write_text("")

    def replica(self, node: str) -> Path:
        return self.cluster.machine(node).disk / "srv"

    def phase(self, node: str) -> str:
        marker = read_marker(str(self.replica(node)))
        return marker.phase if marker else ""

    def is_restored(self, node: str, number: int) -> bool:
        return read_or_empty(self.replica(node) / f"page{number:03}") == b"good"

    def restore(self, *options: str) -> str:
        return self.cluster.hasys("data", "restore", "shop", *options, timeout=120)

    def type(self, machine: str, command: str, answers: str | None = None) -> CommandResult:
        """Run a command of the guide, and confirm its plan."""
        return CommandResult(status=0, output=self.cluster.hasys(*shlex.split(command)[1:], feed="y\n", timeout=120))

    def expect_refusal(self, code: str, *options: str) -> None:
        with pytest.raises(CommandFailed) as caught:
            self.restore(*options)
        assert has_message(str(caught.value), code)

    @contextmanager
    def restoring_until(self, condition: Callable[[], bool]) -> Iterator[None]:
        """Run the block as soon as a restore has got that far. Then kill the command."""
        argv = self.cluster.command("data", "restore", "shop", "--backup", self.good, "--yes")
        client = self.cluster.lab.client
        with client.spawn(*argv) as process:
            try:
                assert wait_until(condition, 150, 0.002)
                yield
            finally:
                client.kill_all("restore")
                process.kill()


@contextmanager
def running_site(policy: str = "", **spec: object) -> Iterator[Site]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab, witness=None, profile="fast", options=("--policy", policy)) if policy else Cluster(lab)
        cluster.start()
        mount_node_disks(cluster)
        cluster.wait_ready()
        yield Site(cluster, **spec)


@pytest.mark.timeout(280)  # Backups have a low priority, so a busy machine slows them down greatly.
def test_files_a_copy_the_whole_group_and_its_undo() -> None:
    with running_site() as site:
        active = site.write("evil")
        machine, standby = site.cluster.machine(active), site.other(active)
        machine.run("touch", f"{PATH}/ransom-note", f"{PATH}/local/cache")

        site.restore("--latest", "--save-to", str(machine.disk / "copy"), f"{PATH}/page001")
        assert (machine.disk / "copy/srv/page001").read_text() == "good"

        site.restore("--latest", "--yes")
        site.expect_start("good")
        assert site.is_restored(standby, FILES - 1)
        assert not (site.replica(standby) / "ransom-note").exists()
        assert (site.replica(active) / "local/cache").exists()

        away = site.backups.path.rename(site.backups.path.with_name("away"))
        site.restore("--undo", "--yes")
        site.expect_start("evil")
        away.rename(site.backups.path)

        site.restore("--latest", "--yes", f"{PATH}/page001")
        assert [site.is_restored(standby, number) for number in range(3)] == [False, True, False]
        assert not site.starts()


@pytest.mark.deep
@pytest.mark.timeout(900)
@pytest.mark.parametrize("cuts_both", [False, True], ids=["failover", "both"])
@proves("K10")
def test_power_loss_at_each_step_never_starts_the_service_on_mixed_files(cuts_both: bool) -> None:
    with running_site(writeMode="WriteBack" if cuts_both else "WriteThrough") as site:
        steps: list[tuple[Callable[[str], bool], tuple[str, ...]]] = [
            (lambda node: (site.replica(node) / ".hasys/restore-staged").exists(), ("evil",)),
            (lambda node: site.phase(node) == BEGUN, ("evil", "good")),
            (
                lambda node: (site.replica(node) / ".hasys/restore-previous").exists() or site.phase(node) == CHANGING,
                ("good",),
            ),
            (lambda node: site.is_restored(node, 20), ("good",)),
            (lambda node: site.is_restored(node, FILES - 1) and site.phase(node) != CHANGING, ("good",)),
        ]
        for is_reached, versions in steps:
            active = site.write("evil")
            machines = [site.cluster.machine(node) for node in (active, *[site.other(active)] * cuts_both)]
            with site.restoring_until(partial(is_reached, active)):
                for machine in machines:
                    (machine.cgroup / "cgroup.freeze").write_text("1")
                for machine in machines:
                    machine.power_off()
            if not cuts_both:
                site.cluster.wait_running("shop", site.other(active), 90)
            site.cluster.restore(60)
            site.cluster.wait_settled("shop", timeout=90)
            site.expect_start(*versions)
            assert not any(map(site.phase, site.cluster.nodes))
            assert len({read_stamp(str(site.replica(node))) for node in site.cluster.nodes}) == 1
        site.restore("--undo", "--yes")
        site.expect_start("evil")


@pytest.mark.deep
@pytest.mark.timeout(600)
def test_lone_survivor_waits_for_the_repository_and_restores_without_a_leader() -> None:
    with running_site("alone-allowed", bothMayWrite=True, standby="Hidden", onStartFailure="Continue") as site:
        active = site.write("evil")
        on_survivor = partial(site.cluster.on_node, site.other(active))
        with site.restoring_until(partial(site.is_restored, active, 20)):
            site.cluster.machine(active).power_off()
            away = site.backups.path.rename(site.backups.path.with_name("away"))
        until(
            lambda: has_message(on_survivor("status", "-o", "json").stdout, "data_restore.unfinished"),
            60,
            "the status to name the way out",
        )
        assert not site.starts()
        away.rename(site.backups.path)
        site.expect_start("good")
        undo = site.cluster.command("data", "restore", "shop", "--undo", "--yes")
        site.cluster.machine(site.other(active)).run(*undo, timeout=180)
        site.expect_start("evil")


@pytest.mark.deep
@pytest.mark.timeout(600)
def test_service_returns_if_a_restore_without_a_leader_is_killed_after_the_stop() -> None:
    with running_site("alone-allowed", bothMayWrite=True) as site:
        active = site.write("evil")
        survivor = site.cluster.machine(site.other(active))
        site.cluster.machine(active).power_off()
        site.expect_start("evil")
        restore = site.cluster.command("data", "restore", "shop", "--backup", site.good, "--yes")
        with survivor.spawn(*restore) as process:
            try:
                assert wait_until(lambda: not find_processes(survivor, "signal.pause"), 150, 0.002)
            finally:
                for pid in find_processes(survivor, "--backup"):
                    os.kill(pid, signal.SIGKILL)
                process.kill()
        site.expect_start("evil")


@pytest.mark.deep
@pytest.mark.timeout(600)
@pytest.mark.page(
    "guides/restore.md",
    "Restore deleted or damaged files",
    "Copy files beside production",
    "Restore the whole group",
    "Undo a restore",
)
def test_damaged_repository_costs_no_downtime_and_a_failed_or_stopped_group_is_restored() -> None:
    with running_site() as site:
        machine = site.cluster.machine(site.cluster.wait_running("shop"))
        machine.run("sh", "-c", f"mkdir -p {PATH}/shop/invoices && cd {PATH}/shop && touch prices.ods invoices/1")
        site.backups.take(site.other(machine.name))
        machine.run("rm", "-r", f"{PATH}/shop")
        page = Reader(site, "guides/restore.md")
        page.values = {"09:00": "0s", "root/old": f"{machine.disk}/old"}
        page.run_through("--save-to")
        machine.run("ls", f"{PATH}/shop/prices.ods", f"{machine.disk}/old{PATH}/shop/invoices/1")

        active = site.write("dead")
        data = (site.backups.path / "data").rename(site.backups.path / "away")
        with pytest.raises(CommandFailed):
            site.restore("--latest", "--yes")
        assert (site.starts(), site.cluster.group("shop")["phase"]) == ([], "Running")
        data.rename(site.backups.path / "data")
        site.expect_refusal("data_restore.not_in_backup", "--latest", "--yes", f"{PATH}/absent")

        assert site.backups.take(site.other(active)).mass_changes
        site.cluster.machine(active).kill_all(str(site.cluster.lab.record.data / "starts"))
        site.cluster.wait(
            lambda status: status["groups"][0]["phase"] in ("Failed", "Blocked"), 120, "the group to fail"
        )
        page.run_through("restore shop")  # It proposes the backup before the mass change.
        until(lambda: f"{FILES} good" in site.starts(), 30, "the restored service")
        site.expect_start("dead", "good")

        active = site.write("evil")
        site.cluster.hasys("stop", "shop")
        site.restore("--backup", site.good, "--yes", "--node", site.other(active))
        site.expect_start("good")
        page.run_through("--undo")
        site.expect_start("evil")


@pytest.mark.deep
@pytest.mark.timeout(600)
def test_site_whose_last_batch_fell_inside_a_restore_finishes_it() -> None:
    with lab_or_skip() as lab:
        site = Site(cluster := start_two_sites(lab), group_manifest("shop", SHOP_PRIORITIES))
        active = site.write("evil")
        with site.restoring_until(lambda: site.phase(active) == CHANGING and site.is_restored(active, 0)):
            suspend_restore(cluster.machine(active))
            until(lambda: site.phase("dr1") == CHANGING and site.is_restored("dr1", 0), 90, "a mixed batch")
            for name in reversed(PRIMARY_SITE_MEMBERS):
                lab.power_off(name)
        config = str(cluster.folder / "dr1" / "node.yaml")
        result = cluster.on_node("dr1", "cluster", "site", "recover", "--config", config, "--yes", "--others-are-off")
        assert not result.returncode, result.stderr
        site.expect_start("good")


@pytest.mark.deep
@pytest.mark.timeout(600)
def test_site_with_only_the_restored_settings_starts_after_another_restore() -> None:
    with lab_or_skip() as lab:
        site = Site(cluster := start_two_sites(lab), group_manifest("shop", SHOP_PRIORITIES), has_settings=True)
        site.set_settings("evil")
        site.write("evil")
        remote, last_page = cluster.machine("dr1"), site.replica("dr1") / f"page{FILES - 1:03}"
        until(lambda: read_or_empty(last_page) == b"evil", 90, "the site to receive the files")
        rules = "; ".join(f"tcp {side} {LEASE_PORT} drop" for side in ("sport", "dport"))
        remote.run("nft", f"table ip cut {{ chain in {{ type filter hook input priority 0; {rules}; }}; }}")
        site.restore("--backup", site.good, "--yes")
        for name in reversed(PRIMARY_SITE_MEMBERS):
            lab.power_off(name)
        site.forget_starts()
        config = str(cluster.folder / "dr1" / "node.yaml")
        cluster.on_node("dr1", "cluster", "site", "recover", "--config", config, "--yes", "--others-are-off")
        until(
            lambda: has_message(
                cluster.on_node("dr1", "events", "-o", "json").stdout, "data_restore.config_file_restored"
            ),
            90,
            "the refusal",
        )
        assert not site.starts()
        remote.run(*cluster.command("data", "restore", "shop", "--backup", site.good, "--yes"), timeout=180)
        site.expect_start("good")


@pytest.mark.deep
@pytest.mark.timeout(600)
def test_settings_change_together_with_the_data_wherever_the_restore_is_interrupted() -> None:
    with running_site(has_settings=True) as site:
        requests = partial(site.cluster.folder.glob, "*/data/restores/shop/software-*")
        site.set_settings("evil")
        active = site.write("evil")
        with site.restoring_until(partial(site.is_restored, active, 20)):
            assert any(requests())
            site.cluster.machine(active).power_off()
        site.expect_start("good")
        site.cluster.restore(60)
        until(lambda: not any(requests()), 90, "the Standby to restore its settings")

        site.set_settings("evil")
        site.write("evil")
        assert not has_message(site.restore("--backup", site.good, "--yes"), "software_restore.pending")
        site.expect_start("good")
        assert not any(requests())

        site.set_settings("evil")
        machine = site.cluster.machine(site.write("evil"))
        with site.restoring_until(lambda: not find_processes(machine, "signal.pause")):
            pass
        site.expect_start("evil", "good")  # The leader ends the stop of the killed command.


@pytest.mark.deep
@pytest.mark.timeout(600)
def test_full_disk_cancellation_and_forced_failover() -> None:
    with running_site() as site:
        cluster = site.cluster
        machine = cluster.machine(active := site.write("evil"))
        staged = site.replica(active) / ".hasys/restore-staged"
        with site.restoring_until(staged.exists):
            pass
        assert has_message(site.restore("--cancel"), "cli_restore_database.cancelled")
        assert (staged.exists(), site.starts()) == (False, [])

        with disks.full(machine, disks.DATA, disks.SYSTEM), pytest.raises(CommandFailed, match="space"):
            site.restore("--backup", site.good, "--yes")
        assert set(site.starts()) <= {f"{FILES} evil"}
        site.forget_starts()

        machine = cluster.machine(active := site.write("evil"))
        with site.restoring_until(partial(site.is_restored, active, 20)):
            suspend_restore(machine)
        site.expect_refusal("data_restore.too_late", "--cancel")
        for command in (("config", "delete", "group", "shop"), ("unprotect", "shop", "--yes")):
            with pytest.raises(CommandFailed, match=pattern("data_restore.partly_restored")):
                cluster.hasys(*command)
        cluster.hasys("failover", "shop", "--force", "--yes", "--to", site.other(active), timeout=120)
        site.expect_start("good")

        machine = cluster.machine(active := site.write("evil"))
        machine.run("sh", "-c", f"rm {PATH}/page1*")  # The restore needs new blocks.
        with site.restoring_until(partial(site.is_restored, active, 0)):
            helpers = suspend_restore(machine)
        with disks.full(machine, disks.DATA):
            machine.thaw(helpers)
            site.expect_start("good")
