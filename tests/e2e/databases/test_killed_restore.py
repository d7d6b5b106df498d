"""Test that the database returns by itself if ``hasys postgresql restore`` is killed while the group is stopped."""

import json

import pytest

from hasys.lab import database
from hasys.lab.shell import until
from hasys.workflows.timed_stops import STOP_SECONDS
from tests.support.databases.harness import RECOVERY_SECONDS
from tests.support.databases.restore import backed_up_database
from tests.support.lab.instrumented import Cluster


@pytest.mark.lab
@pytest.mark.deep
@pytest.mark.timeout(900)
@pytest.mark.skipif(not database.version(), reason="needs PostgreSQL: make databases")
def test_database_returns_with_its_rows() -> None:
    with backed_up_database("--full-every", "0s", create_cluster=lambda lab: Cluster(lab, profile="wan")) as db:
        cluster, client = db.cluster, db.cluster.lab.client
        db.sql("insert into t values (1)")

        def is_stopping() -> bool:
            return json.loads(cluster.hasys("status", "-o", "json"))["groups"][0]["phase"] in ("Stopping", "Stopped")

        with client.spawn(*cluster.command("postgresql", "restore", "db", "--latest", "--yes")) as process:
            try:
                until(is_stopping, 300, "the stop")
            finally:
                client.kill_all("restore")
                process.kill()
        assert is_stopping()
        cluster.wait_running("db", timeout=STOP_SECONDS + RECOVERY_SECONDS)
        assert db.sql("select n from t") == ["1"]
