"""Test that PostgreSQL moves to the recovery site and back while a client writes, without losing a commit."""

import json
import re
import time
from datetime import datetime

import pytest

from hasys.lab import database
from hasys.lab.shell import until
from tests.e2e.sites.data_loss import data_loss_pattern
from tests.proofs import proves
from tests.support.lab.environment import VIP
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.remote_site import PRIMARY_SITE_MEMBERS

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(360),
    pytest.mark.skipif(not database.version(), reason="needs PostgreSQL"),
    proves("A25"),
]


def replica_states(cluster: Cluster) -> dict[str, str]:
    server = json.loads(cluster.hasys("config", "get", "postgresql", "db-server", "-o", "json"))
    return {node: replica["state"] for node, replica in server["status"].get("copies", {}).items()}


def wait_for_replicas(cluster: Cluster, *states: str) -> None:
    until(lambda: sorted(replica_states(cluster).values()) == sorted(states), 90, f"the replicas to be {states}")


def assert_all_rows_are_served(rows: database.Writer) -> None:
    before = len(rows.confirmed())
    until(lambda: len(rows.confirmed()) > before + 20, 30, "the client to commit again")
    assert rows.lost() == 0


def test_postgresql_survives_site_switchovers_and_recovery_reports_its_data_loss(lab: Lab) -> None:
    cluster = Cluster(lab, observers=("dr1",), options=("--site", "dr1=busan"), profile="wan")
    cluster.start()
    lab.record.data.chmod(0o711)  # The database user must reach its data directory.
    for name in cluster.nodes:
        database.install(cluster.machine(name), starts=name == "n1")
    cluster.wait_ready(90)
    n1, manifest = cluster.machine("n1"), lab.record.data / "db.yaml"
    new = cluster.command("new", "postgresql", "--address", f"{VIP}/24", "--save-to", str(manifest))
    n1.run("env", f"HOME={n1.disk}", *new)
    cluster.apply(manifest.read_text())
    cluster.wait_redundant("db", timeout=90)
    wait_for_replicas(cluster, "Primary", "InStep", "Following")
    rows = database.Writer(lab, VIP, n1.disk / ".pgpass")
    assert_all_rows_are_served(rows)

    cluster.hasys("cluster", "site", "move", "busan", "--yes", timeout=120)
    assert cluster.group("db")["active"] == "dr1"
    assert_all_rows_are_served(rows)

    wait_for_replicas(cluster, "Primary", "Following", "Following")  # Both standbys are now at the remote site.
    cluster.wait_ready(60)
    cluster.hasys("cluster", "site", "move", "n1", "--yes", timeout=120)
    assert cluster.group("db")["active"] in ("n1", "n2")
    assert_all_rows_are_served(rows)

    cluster.wait_ready(60)
    until(lambda: replica_states(cluster)["dr1"] == "Following", 60, "dr1 to follow the first site")
    wait_for_replicas(cluster, "Primary", "InStep", "Following")
    standby = next(node for node, state in replica_states(cluster).items() if state == "InStep")
    lab.power_off(standby)
    assert_all_rows_are_served(rows)
    assert rows.ask("show synchronous_standby_names").strip() == "", "the remote replica stays asynchronous"
    last_commit = time.time()
    rows.ask("insert into t values (-1)")
    query = ("su", "postgres", "-c", "cd /; psql -qXtA -c 'select n from t where n = -1'")
    until(lambda: cluster.machine("dr1").run(*query).strip(), 30, "dr1 to replay the row")
    for name in reversed(PRIMARY_SITE_MEMBERS):
        if name != standby:
            lab.power_off(name)
    disaster = time.time()
    recover = (
        "cluster",
        "site",
        "recover",
        "--config",
        str(cluster.folder / "dr1/node.yaml"),
        "--yes",
        "--others-are-off",
    )
    output = cluster.on_node("dr1", *recover).stderr
    announced = re.search(data_loss_pattern("db"), output)
    assert announced, output
    assert int(last_commit) <= datetime.fromisoformat(f"{announced[1]}Z").timestamp() <= disaster
