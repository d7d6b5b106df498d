"""Test that a PostgreSQL on three servers changes its mode, switches over and fails over while a client writes."""

import json

import pytest

from hasys.lab import database
from hasys.lab.shell import until
from tests.support.lab.environment import VIP
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(360),
    pytest.mark.skipif(not database.version(), reason="needs PostgreSQL"),
]


def status(cluster: Cluster) -> dict:
    return json.loads(cluster.hasys("postgresql", "status", "db", "-o", "json"))[0]


def wait_for_standbys(cluster: Cluster, count: int) -> None:
    until(
        lambda: sum(replica["canTakeOver"] for replica in status(cluster)["replicas"]) == count,
        90,
        f"{count} standbys to be able to take over",
    )


def assert_all_rows_are_served(rows: database.Writer) -> None:
    before = len(rows.confirmed())
    until(lambda: len(rows.confirmed()) > before + 20, 60, "the client to commit again")
    assert rows.lost() == 0


def test_planned_moves_in_asynchronous_mode_and_a_failover_in_quorum_mode_lose_no_commit(lab: Lab) -> None:
    cluster = Cluster(lab, nodes=("n1", "n2", "n3"), witness=None, profile="wan")
    cluster.start()
    lab.record.data.chmod(0o711)  # The database user must reach its data directory.
    for name in cluster.nodes:
        database.install(cluster.machine(name), starts=name == "n1")
    cluster.wait_ready(90)
    n1, manifest = cluster.machine("n1"), lab.record.data / "db.yaml"
    n1.run(
        "env",
        f"HOME={n1.disk}",
        *cluster.command("new", "postgresql", "--address", f"{VIP}/24", "--save-to", str(manifest)),
    )
    cluster.apply(manifest.read_text())
    cluster.wait_redundant("db", timeout=90)
    rows = database.Writer(lab, VIP, n1.disk / ".pgpass")

    cluster.hasys("postgresql", "replication", "db", "--mode", "asynchronous", "--max-lag", "30s", "--yes", timeout=90)
    wait_for_standbys(cluster, 2)
    assert rows.ask("show synchronous_standby_names").strip() == ""
    cluster.hasys("switchover", "db", "--to", "n3", timeout=90)
    wait_for_standbys(cluster, 2)
    cluster.hasys("maintenance", "on", "--evacuate", "n3", timeout=90)
    cluster.hasys("maintenance", "off", "--evacuate", "n3")
    assert_all_rows_are_served(rows)
    assert "AsynchronousFailover" not in cluster.hasys("events", "db")

    wait_for_standbys(cluster, 2)
    cluster.hasys("postgresql", "replication", "db", "--mode", "quorum", timeout=90)
    before = status(cluster)
    assert (len(before["synchronousStandbys"]), before["acknowledgements"]) == (2, 1)
    until(lambda: sum(r["lagBytes"] is not None for r in status(cluster)["replicas"]) == 2, 30, "the lag to be known")
    assert f"timeline {before['timeline']}; Quorum; lag " in cluster.hasys("status", "db")
    lab.power_off(before["primary"])
    assert_all_rows_are_served(rows)
    assert status(cluster)["timeline"] == before["timeline"] + 1
