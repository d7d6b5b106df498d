"""Restore a lost cluster's groups onto a new one. The applications suite covers the packages and the accounts."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.lab import database
from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.shell import LabError, until
from hasys.linux import procfs
from hasys.node.config_discovery import CONFIG_VARIABLE
from hasys.store.backup_restore import decode_backup
from tests.support.backups.lab import set_up_backups
from tests.support.backups.repositories import PASSPHRASE, plain_restic
from tests.support.databases.postgresql import CONNINFO
from tests.support.databases.restore import BackedUpDatabase, backed_up_database
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import PATH, VIP, mount_node_disks
from tests.support.messages import has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(280)]

SERVICE = f"echo start $(cat {PATH}/invoice) >>/run/starts; exec sleep infinity"
MANIFEST = f"""\
apiVersion: hasys/v1
kind: Group
metadata: {{name: shop}}
spec: {{nodes: [{{name: n1, priority: 1}}, {{name: n2}}], needs: [front]}}
---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {{name: data, group: shop}}
spec: {{path: {PATH}, firstCopy: n1}}
{application_manifest(["sh", "-c", SERVICE], name="app", group="shop", extra={"after": ["data"]})}
{group_manifest("front")}
{address_manifest(f"{VIP}/24", name="ip", group="front")}
"""


def start_cluster(cluster: Cluster, invoice: str) -> None:
    cluster.start()
    mount_node_disks(cluster)
    for node in cluster.nodes:
        cluster.machine(node).run("sh", "-c", f"echo {invoice} >{PATH}/invoice")
    cluster.wait_ready()


@pytest.fixture(scope="module")
def remains(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the repository of a cluster that no longer exists."""
    with lab_or_skip() as lab:
        start_cluster(cluster := Cluster(lab), "paid")
        cluster.apply(MANIFEST)
        cluster.wait_redundant("shop")
        backups = set_up_backups(cluster, "shop", every="2h")
        backups.take("n2")
        for node in cluster.nodes:  # Nothing may write to the repository while it is copied.
            lab.power_off(node)
        for lock in backups.path.glob("locks/*"):
            lock.unlink()
        return shutil.copytree(backups.path, tmp_path_factory.mktemp("remains") / "repository")


@dataclass
class NewCluster:
    """Two servers with other names, which have data of their own in the group's directory."""

    cluster: Cluster
    repository: Path

    @property
    def command(self) -> list[str]:
        (file := self.repository.with_name("passphrase")).write_text(PASSPHRASE)
        options = (f"--repository={self.repository}", f"--passphrase-file={file}", "--yes")
        own = f"{CONFIG_VARIABLE}={self.cluster.folder}/a/node.yaml"
        return ["env", own, *self.cluster.command("data", "restore", *options)]

    def restore(self) -> str:
        print(output := self.cluster.machine("a").run(*self.command, timeout=200))
        return output

    def list_starts(self) -> set[str]:
        files = (self.cluster.machine(node).root / "run/starts" for node in self.cluster.nodes)
        return {line for file in files if file.exists() for line in file.read_text().splitlines()}

    def read_group(self) -> dict:
        return json.loads(self.cluster.hasys("config", "get", "group", "shop", "-o", "json"))


@pytest.fixture
def new(remains: Path) -> Iterator[NewCluster]:
    with lab_or_skip() as lab:
        start_cluster(cluster := Cluster(lab, nodes=("a", "b")), "unrelated")
        yield NewCluster(cluster, shutil.copytree(remains, lab.record.data / "moved"))


def test_group_returns_with_its_data_and_the_group_that_it_needs(
    new: NewCluster, remains: Path, tmp_path: Path
) -> None:
    plain_restic(remains, "restore", "latest", f"--target={tmp_path}")
    assert not decode_backup((tmp_path / "run/hasys-backup/kit/cluster.backup").read_bytes()).header.files

    output = new.restore()

    assert has_message(output, "cli_bare_restore.done", names="front, shop")
    assert has_message(output, "bare_restore.fetching_data", group="shop")
    assert new.list_starts() == {"start paid"}
    assert "unrelated\n" in [file.read_text() for file in new.cluster.machine("a").disk.rglob("invoice")]
    backup = new.read_group()["spec"]["backup"]
    assert (backup["repository"], backup["every"]) == (str(new.repository), "2h")


@pytest.mark.deep
@pytest.mark.skipif(not (database.version() and shutil.which("pgbackrest")), reason="needs PostgreSQL and pgBackRest")
def test_postgresql_returns_with_its_settings_and_leaves_the_old_stanza_alone(tmp_path: Path) -> None:
    with backed_up_database() as old:
        old.sql("insert into t values (7)")
        old.back_up()
        backups = set_up_backups(old.cluster, "db")
        backups.take("n1")
        for node in old.cluster.nodes:
            old.cluster.lab.power_off(node)
        shutil.copytree(backups.path, tmp_path / "restic")
        subprocess.run(["mv", old.repository, old.cluster.machine("n1").disk / ".pgpass", tmp_path], check=True)
    with lab_or_skip() as lab:
        old.repository.parent.mkdir(mode=0o711, exist_ok=True)
        lab.on_close(lambda: shutil.rmtree(old.repository.parent))
        subprocess.run(["mv", tmp_path / old.repository.name, old.repository], check=True)
        (stanza,) = (path.name for path in old.repository.glob("backup/*"))
        files = {path: path.stat().st_mtime_ns for path in old.repository.glob(f"*/{stanza}/**/*")}
        (cluster := Cluster(lab, nodes=("a", "b"))).start()
        lab.record.data.chmod(0o711)
        for node in cluster.nodes:
            database.install(cluster.machine(node), starts=False)
        cluster.wait_ready()

        NewCluster(cluster, shutil.copytree(tmp_path / "restic", lab.record.data / "moved")).restore()

        passwords = shutil.copy(tmp_path / ".pgpass", lab.record.data)
        restored = BackedUpDatabase(cluster, f"{CONNINFO} passfile={passwords}", old.repository)
        assert restored.sql("select n, current_setting('track_commit_timestamp') from t") == ["7|on"]
        restored.wait_for_standbys(1)
        restored.back_up()
        assert {path: path.stat().st_mtime_ns for path in old.repository.glob(f"*/{stanza}/**/*")} == files


@pytest.mark.deep
def test_killed_command_is_repeated_and_never_restores_over_new_data(new: NewCluster) -> None:
    machine, log = new.cluster.machine("a"), new.repository.with_name("log")

    def kill_when(code: str = "") -> None:
        with log.open("wb") as output:
            process = machine.spawn(*new.command, output=output.fileno())
        try:
            until(lambda: has_message(log.read_text(), code) if code else new.list_starts(), 120, code, every=0.05)
        finally:
            print(log.read_text())
        for pid in procfs.process_tree(process.pid)[::-1]:
            os.kill(pid, signal.SIGKILL)

    snapshots = {*new.repository.glob("snapshots/*")}
    kill_when("bare_restore.fetching_data")
    new.cluster.lab.power_off("a")
    new.cluster.lab.power_on("a")
    new.cluster.wait_ready()
    kill_when("bare_restore.writing_data")
    assert (new.list_starts(), {*new.repository.glob("snapshots/*")}) == (set(), snapshots)
    kill_when()
    active = new.cluster.machine(new.cluster.wait_running("shop"))
    active.run("sh", "-c", f"echo refunded >{PATH}/invoice")

    assert has_message(new.restore(), "bare_restore.plan_finish")
    with pytest.raises(LabError, match=pattern("bare_restore.already_present")):
        new.restore()

    assert (new.list_starts(), active.run("cat", f"{PATH}/invoice")) == ({"start paid"}, "refunded\n")
    until(lambda: {*new.repository.glob("snapshots/*")} > snapshots, 90, "the backups to continue")
