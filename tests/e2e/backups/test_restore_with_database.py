"""Test that a service never sees only its files or only its PostgreSQL database restored."""

import json
import subprocess
from functools import partial

import pytest

from hasys.config import LEASE_PORT
from hasys.lab import database
from hasys.lab.cluster import application_manifest
from hasys.lab.shell import until
from hasys.model.data_restore import INSTALLING
from hasys.resources.replicated_directory.restore_marker import read_marker
from hasys.util.files import read_or_empty
from hasys.util.waiting import wait_until
from tests.support.backups.lab import set_up_backups
from tests.support.databases.restore import BackedUpDatabase, backed_up_database
from tests.support.lab.instrumented import Cluster
from tests.support.lab.remote_site import PRIMARY_SITE_MEMBERS
from tests.support.lab.replicated_directory import PATH, mount_node_disks
from tests.support.messages import has_message

pytestmark = [
    pytest.mark.lab,
    pytest.mark.deep,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not database.version(), reason="needs PostgreSQL: make databases"),
]
QUERY = "cd /; su postgres -c \"psql -qXtA -c 'select n from t order by n'\""
REPORT = f"echo files $(cat {PATH}/rows) database $({QUERY})"
RESTORED, PRESENT = "files 1 database 1", "files 1 2 database 1 2"


class Shop:
    """A group whose files and database have the rows 1 and 2. Its backup has only the first."""

    def __init__(self, db: BackedUpDatabase) -> None:
        self.cluster = cluster = db.cluster
        self._db, self._log = db, cluster.lab.record.data / "starts"
        mount_node_disks(cluster)
        directory = {"metadata": {"name": "files", "group": "db"}, "spec": {"path": PATH}}
        service = ["sh", "-c", f"{REPORT} >>{self._log}; exec sleep infinity"]
        cluster.hasys("stop", "db", timeout=90)
        cluster.apply(
            json.dumps({"apiVersion": "hasys/v1", "kind": "ReplicatedDirectory", **directory})
            + "\n"
            + application_manifest(service, name="app", group="db", extra={"after": ["files", "db-server"]})
        )
        backups = set_up_backups(cluster, "db")
        until(lambda: not cluster.on_node("n1", "start", "db").returncode, 90, "the replicas to be reported")
        self._write(1)
        self.restore_command = ("data", "restore", "db", "--backup", backups.take("n2").short_id, "--yes")
        self._write(2)
        self._log.write_text("")

    def _write(self, number: int) -> None:
        active = self.cluster.machine(self.cluster.wait_redundant("db", 90))
        active.run("sh", "-c", f"echo {number} >> {PATH}/rows")
        self._db.sql(f"insert into t values ({number})")

    def starts(self) -> set[str]:
        return set(read_or_empty(self._log).decode().splitlines())

    def expect_start(self, data: str) -> None:
        until(self.starts, 120, "the service to start")
        assert self.starts() == {data}
        self._log.write_text("")

    def phase(self, node: str) -> str:
        marker = read_marker(str(self.cluster.machine(node).disk / "srv"))
        return marker.phase if marker else ""

    def wait_for_replica(self, node: str, data: str) -> None:
        read = partial(self.cluster.machine(node).run, "sh", "-c", REPORT)
        until(lambda: (read().strip(), self.phase(node)) == (data, ""), 120, f"{node} to have {data}")


def test_database_and_files_are_restored_and_undone_together_despite_a_power_loss() -> None:
    with backed_up_database("--full-every", "0s") as db:
        shop, cluster = Shop(db), db.cluster
        cluster.hasys(*shop.restore_command, timeout=300)
        shop.expect_start(RESTORED)
        cluster.wait_redundant("db", 90)
        cluster.hasys("switchover", "db", timeout=90)
        shop.expect_start(RESTORED)

        cluster.wait_redundant("db", 90)
        with cluster.lab.client.spawn(*cluster.command("data", "restore", "db", "--undo", "--yes")) as process:
            try:
                assert wait_until(lambda: shop.phase("n1") == INSTALLING, 200, 0.002)
                cluster.machine("n1").power_off()
            finally:
                cluster.lab.client.kill_all("restore")
                process.kill()
        cluster.restore(60)
        shop.expect_start(PRESENT)


@pytest.mark.parametrize("received", ["files", "database"])
def test_site_that_has_received_half_of_a_restore_waits_for_the_administrator(received: str) -> None:
    two_sites = partial(Cluster, observers=("dr1",), options=("--site", "dr1=busan"), profile="wan")
    with backed_up_database("--full-every", "0s", create_cluster=two_sites) as db:
        shop, cluster, remote = Shop(db), db.cluster, db.cluster.machine("dr1")
        shop.wait_for_replica("dr1", PRESENT)
        port, mixed = (5432, "files 1 database 1 2") if received == "files" else (LEASE_PORT, "files 1 2 database 1")
        rule = f"tcp sport {port} reject with tcp reset; tcp dport {port} reject with tcp reset"
        remote.run("nft", f"table inet wan {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}")
        cluster.hasys(*shop.restore_command, "--skip=/", timeout=300)
        shop.expect_start(RESTORED)
        shop.wait_for_replica("dr1", mixed)
        for name in reversed(PRIMARY_SITE_MEMBERS):
            cluster.lab.power_off(name)
        remote.run("nft", "delete table inet wan")

        recover = (
            "cluster",
            "site",
            "recover",
            "--config",
            str(cluster.folder / "dr1/node.yaml"),
            "--yes",
            "--others-are-off",
        )
        subprocess.run(remote.command(*cluster.command(*recover)), timeout=200, check=False)
        until(
            lambda: has_message(
                cluster.on_node("dr1", "status", "-o", "json").stdout, "data_restore.one_side_restored"
            ),
            60,
            "the status to name the way out",
        )
        assert not shop.starts()
        if received == "files":
            remote.run(*cluster.command(*shop.restore_command), timeout=300)
        else:
            remote.run(*cluster.command("data", "restore", "db", "--cancel", "--accept-loss", "--yes"), timeout=120)
        shop.expect_start(data := RESTORED if received == "files" else mixed)
        for command in ("stop", "start"):
            remote.run(*cluster.command(command, "db"), timeout=90)
        shop.expect_start(data)
