"""Test that the settings of a PostgreSQL reach every server, apply in a safe order, and survive a failover."""

import json
from typing import Any

import pytest

from hasys.lab import database
from hasys.lab.cluster import CommandFailed
from hasys.lab.shell import until
from tests.support.lab.environment import VIP
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(360),
    pytest.mark.skipif(not database.version(), reason="needs PostgreSQL"),
]
SHOW = "select current_setting('max_connections'), current_setting('max_worker_processes'), current_setting('work_mem')"


def pending_restarts(cluster: Cluster) -> dict[str, list[str]]:
    replicas = json.loads(cluster.hasys("postgresql", "status", "db", "-o", "json"))[0]["replicas"]
    return {replica["node"]: replica["details"].get("config", {}).get("pendingRestart", []) for replica in replicas}


def start_database(lab: Lab, **options: Any) -> tuple[Cluster, database.Writer]:
    """Return a cluster whose group ``db`` is redundant, and a client that keeps writing."""
    cluster = Cluster(lab, profile="wan", **options)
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
    return cluster, database.Writer(lab, VIP, n1.disk / ".pgpass")


def test_one_limit_is_lowered_and_another_raised_and_both_survive_a_failover(lab: Lab) -> None:
    cluster, rows = start_database(lab)
    rows.ask("alter system set work_mem = '64MB'")
    cluster.hasys("postgresql", "config", "set", "db", "max_connections=60", "max_worker_processes=12", timeout=90)
    expected = {node: ["max_connections", "max_worker_processes"] for node in cluster.nodes}
    until(lambda: pending_restarts(cluster) == expected, 30, "the pending restarts to be reported")
    assert "max_connections" in cluster.hasys("status", "db")
    with pytest.raises(CommandFailed, match="not confirmed"):
        cluster.hasys("postgresql", "restart", "db", feed="n\n", timeout=90)

    lines = cluster.hasys("postgresql", "restart", "db", "--yes", timeout=180).splitlines()
    assert [line.split()[-1] for line in lines[:3]] == ["n2", "n1", "n2"]
    assert rows.ask(SHOW).strip() == "60|12|64MB"
    until(lambda: not any(pending_restarts(cluster).values()), 30, "no restart to be pending")
    assert "no restart is pending" in cluster.hasys("postgresql", "restart", "db", feed="n\n", timeout=90)
    assert "ResourceRestarted" not in cluster.hasys("events", "db")

    cluster.wait_redundant("db", timeout=90)
    lab.power_off("n1")
    cluster.wait_running("db", "n2", 90)
    assert rows.ask(SHOW).strip() == "60|12|64MB"
    assert rows.lost() == 0


@pytest.mark.deep
def test_a_standby_that_was_promoted_by_hand_becomes_a_standby_with_the_same_settings_again(lab: Lab) -> None:
    cluster, rows = start_database(lab)
    values = ("work_mem=64MB", "synchronous_commit=remote_write")
    assert "remote_write" in cluster.hasys("postgresql", "config", "set", "db", *values, timeout=90), "a warning"
    pg_ctl, data = (
        f"{database.PROGRAMS}/{database.version()}/bin/pg_ctl",
        f"/var/lib/postgresql/{database.version()}/main",
    )
    cluster.machine("n2").run("runuser", "-u", "postgres", "--", "env", "-C", "/", pg_ctl, "-D", data, "-W", "promote")
    until(lambda: "DataQuarantined" in cluster.hasys("events", "db"), 90, "the promoted data to be quarantined")
    cluster.wait_redundant("db", timeout=90)
    cluster.hasys("switchover", "db", "--to", "n2", timeout=90)
    assert rows.ask("show work_mem").strip() == "64MB"
    assert rows.lost() == 0


@pytest.mark.deep
def test_a_smaller_server_at_a_remote_site_keeps_its_own_value_and_gets_a_lowered_limit(lab: Lab) -> None:
    cluster, rows = start_database(lab, observers=("dr1",), options=("--site", "dr1=busan"))
    until(lambda: "dr1:Following" in cluster.hasys("config", "get", "postgresqls"), 90, "dr1 to follow")
    cluster.hasys("postgresql", "config", "set", "db", "--node", "dr1", "shared_buffers=32MB", timeout=90)
    cluster.hasys("postgresql", "config", "set", "db", "shared_buffers=64MB", "max_connections=60", timeout=90)
    lines = cluster.hasys("postgresql", "restart", "db", "--yes", timeout=240).splitlines()
    assert [line.split()[-1] for line in lines[:5]] == ["dr1", "n2", "n1", "dr1", "n2"]
    show = "select current_setting('shared_buffers'), current_setting('max_connections')"
    psql = ("runuser", "-u", "postgres", "--", "env", "-C", "/", "psql", "-Atc", show)
    values = {node: cluster.machine(node).run(*psql).strip() for node in cluster.nodes}
    assert values == {"n1": "64MB|60", "n2": "64MB|60", "dr1": "32MB|60"}
    assert "no restart is pending" in cluster.hasys("postgresql", "restart", "db", "--yes", timeout=90)
    assert rows.lost() == 0
