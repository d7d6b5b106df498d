"""Test the drills of a MariaDB that start from a backup or keep their sandbox."""

import json
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from hasys.lab.cluster import CommandFailed, application_manifest, group_manifest
from hasys.lab.shell import until
from hasys.model.snapshots import format_time
from tests.support.backups.lab import LabBackups, set_up_backups
from tests.support.databases.binary_logs import DURABLE_LOGS, configure, create_database, next_second
from tests.support.databases.mariadb import MARIADBD
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import PATH, mount_node_disks
from tests.support.lab.sandboxes import change_times, client_command, run_client
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not (MARIADBD.exists() and shutil.which("restic")), reason="needs MariaDB and restic"),
]
SOCKET = "--socket=@hasys-test-mariadb"
"""An abstract socket, of which each network namespace has its own."""
CLIENT = ("mariadb", "--no-defaults", SOCKET, "-NB")
WAITING = ("timeout", "90", "sh", "-c", 'until "$@" -e "do 1" 2>/dev/null; do sleep 0.1; done; exec "$@"', "-", *CLIENT)


@dataclass
class Site:
    """A cluster with the group ``db``."""

    cluster: Cluster
    backups: LabBackups
    active: str = ""
    standby: str = ""

    def settle(self) -> None:
        self.active = self.cluster.wait_redundant("db", 120)
        (self.standby,) = {*self.cluster.nodes} - {self.active}

    def sql(self, statements: str) -> list[str]:
        command = self.cluster.machine(self.active).command(*WAITING)
        return subprocess.check_output(command, input=statements, text=True, timeout=120).split()

    def drill(self, *options: str) -> dict[str, Any]:
        return json.loads(self.cluster.hasys("doctor", "drill", "db", *options, "-o", "json", timeout=240))

    def run(self, *argv: str, feed: str = "") -> subprocess.CompletedProcess[str]:
        return run_client(self.cluster, self.standby, "db", *argv, feed=feed)

    def wait_until_sandbox_is_gone(self) -> None:
        clone = self.cluster.machine(self.standby).disk / "srv/.hasys/drill"
        until(lambda: not clone.exists() and "sandbox" not in self.cluster.group("db"), 90, "the sandbox to end")


@pytest.fixture(scope="module")
def running_site() -> Iterator[Site]:
    with lab_or_skip() as lab:
        cluster = Cluster(lab)
        cluster.start()
        mount_node_disks(cluster)
        root = cluster.machine("n1").disk / "srv"
        create_database(root)
        configure(root, *DURABLE_LOGS, "pid-file=pid", mounted_at=PATH)
        cluster.wait_ready()
        directory = {"kind": "ReplicatedDirectory", "metadata": {"name": "data", "group": "db"}}
        server = [str(MARIADBD), f"--defaults-file={PATH}/my.cnf", SOCKET]
        cluster.apply(
            group_manifest("db")
            + f"---\n{json.dumps({'apiVersion': 'hasys/v1', **directory, 'spec': {'path': PATH, 'firstCopy': 'n1'}})}\n"
            + application_manifest(server, name="server", group="db", extra={"after": ["data"]})
        )
        yield Site(cluster, set_up_backups(cluster, "db"))


@pytest.fixture
def site(running_site: Site) -> Site:
    running_site.settle()
    running_site.sql("create or replace database d; create table d.t (n int); insert d.t values (1)")
    return running_site


def test_dropped_table_is_fetched_from_a_sandbox(site: Site) -> None:
    site.backups.take(site.standby)
    site.sql("insert d.t values (2)")
    before_drop, repository = next_second(), change_times(site.backups.path)
    site.sql("drop table d.t")

    report = site.drill("--time", format_time(before_drop), "--for", "1h")
    assert has_message(report["steps"][0]["message"], "mariadb_replay.done", count="1")
    status = site.cluster.group("db")
    assert (status["sandbox"], status.get("drill")) == (report, None)
    assert site.run(*WAITING, feed="select sum(n) from d.t").stdout == "3\n"
    dump = site.run("mariadb-dump", "--no-defaults", SOCKET, "d", "t").stdout
    assert site.sql(f"use d;\n{dump}\nselect n from t") == ["1", "2"]
    assert change_times(site.backups.path) == repository
    site.drill("--cancel")
    site.wait_until_sandbox_is_gone()


@pytest.mark.deep
def test_live_sandbox_is_isolated_and_gives_way_to_a_switchover(site: Site) -> None:
    assert has_message(site.cluster.hasys("doctor", "drill", "db", "--for", "1h", timeout=240), "cli_drill.kept")
    assert site.run(*WAITING, feed="insert d.t values (5); select sum(n) from d.t").stdout == "6\n"
    assert site.run("sh", "-c", f"mkdir -p {site.backups.path}/new; exit 7").returncode == 7
    assert not (site.backups.path / "new").exists()
    assert has_message(run_client(site.cluster, site.active, "db", "true").stderr, "cli_drill.other_node")
    with pytest.raises(CommandFailed) as refusal:
        site.drill()
    assert has_message(str(refusal.value), "agent.drill_sandbox_busy")

    argv = client_command(site.cluster, site.standby, "db", "sh", "-c", "echo; sleep 300")
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as client:
        assert client.stdout.readline() == "\n"
        site.cluster.hasys("switchover", "db", timeout=60)
        assert has_message(client.communicate(timeout=60)[1], "drill_sandbox.client_killed")
    site.wait_until_sandbox_is_gone()
    assert has_message(site.run("true").stderr, "agent.drill_preempted")
    site.settle()
    assert site.sql("select n from d.t") == ["1"]


@pytest.mark.deep
def test_live_sandbox_ends_on_time_and_with_its_agent(site: Site) -> None:
    site.drill("--for", "1s")
    site.wait_until_sandbox_is_gone()
    assert has_message(site.run("true").stderr, "agent.sandbox_expired")
    site.drill("--for", "1h")
    site.cluster.machine(site.standby).kill("agent")
    site.wait_until_sandbox_is_gone()


@pytest.mark.deep
def test_backups_continue_beside_a_sandbox_and_a_damaged_one_fails_the_drill(site: Site) -> None:
    first = site.backups.take(site.standby)
    site.sql("insert d.t values (2)")
    site.drill("--backup", first.short_id, "--for", "1h")
    packs = set(site.backups.path.glob("data/*/*"))
    second = site.backups.take(site.standby)
    assert site.run(*WAITING, feed="select n from d.t").stdout == "1\n"
    site.drill("--cancel")
    assert second.short_id in site.drill("--from-backup")["steps"][0]["message"]

    contents = {pack: pack.read_bytes() for pack in set(site.backups.path.glob("data/*/*")) - packs}
    for pack, content in contents.items():
        pack.write_bytes(content[::-1])
    with pytest.raises(CommandFailed):
        site.drill("--from-backup")
    for pack, content in contents.items():
        pack.write_bytes(content)
    assert [step["outcome"] for step in site.cluster.group("db")["drill"]["steps"]] == ["Failed"]


@pytest.mark.deep
def test_group_is_restored_to_a_second_across_a_failover_and_then_to_a_later_one(site: Site) -> None:
    """The second restore needs the logs of the original history, whose file names the first one has used again."""
    site.backups.take(site.standby)
    site.sql("insert d.t values (2)")
    site.cluster.lab.power_off(site.active)
    until(lambda: site.cluster.machine(site.standby).processes("mariadbd"), 120, "the failover")
    site.cluster.restore()
    site.settle()
    targets = []
    for row in (3, 4):
        site.sql(f"insert d.t values ({row})")
        targets.append(format_time(next_second()))
    site.sql("drop table d.t")
    for target, rows in zip(targets, ("123", "1234"), strict=True):
        command = site.cluster.command("data", "restore", "db", "--time", target, "--yes")
        output = site.cluster.lab.client.run("sh", "-c", '"$@" 2>&1', "-", *command, timeout=300)
        site.settle()
        assert site.sql("select n from d.t; insert d.t values (9)") == list(rows)
    assert has_message(" ".join(output.split()), "mariadb_replay.other_files")
