"""Test that a restore to a random time after random faults returns exactly the rows that were committed by then.

``HASYS_RESTORE_MINUTES`` is the duration of the faults, and ``HASYS_RESTORE_POINTS`` the number of restores.
"""

import os
import random
import time
from datetime import UTC, datetime

import pytest

from hasys.lab import database
from tests.support.databases import harness as harness_module
from tests.support.databases.harness import RECOVERY_SECONDS, SEED
from tests.support.databases.restore import backed_up_database

MINUTES = float(os.environ.get("HASYS_RESTORE_MINUTES", "60"))
POINTS = int(os.environ.get("HASYS_RESTORE_POINTS", "10"))
BACKUPS = 4
"""The number of periods of faults. A backup follows each but the last."""
FAULTS = ("power", "kill", "switchover", "cut", "freeze", "all off")


@pytest.mark.timeout(2 * 60 * MINUTES + 600 * POINTS)
@pytest.mark.skipif(not database.version(), reason="needs PostgreSQL: make databases")
def test_restores_after_random_faults_return_exactly_the_committed_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each restore replaces the database while the client keeps writing, so later ones cross abandoned timelines."""
    with backed_up_database("--full-every", "0s") as db:
        cluster, began = db.cluster, time.time()
        harness = db.start_writer()
        monkeypatch.setattr(harness_module, "RANDOM_MINUTES", MINUTES / BACKUPS)
        for period in range(BACKUPS):
            if period:
                cluster.wait_redundant("db", RECOVERY_SECONDS)
                db.back_up()
            monkeypatch.setattr(harness_module, "SEED", SEED * BACKUPS + period)
            harness.run_random_faults(FAULTS)
        cluster.wait_redundant("db", RECOVERY_SECONDS)
        ended, acknowledged = time.time(), harness.acknowledged_rows()
        rows = db.sql("select n, extract(epoch from pg_xact_commit_timestamp(xmin)) * 1000000 from t")
        committed_at = {int(n): int(float(microseconds)) for n, microseconds in (row.split("|") for row in rows)}
        assert acknowledged <= committed_at.keys()

        rng = random.Random(SEED)
        for _ in range(POINTS):
            target = datetime.fromtimestamp(rng.uniform(began, ended), UTC)
            expected = {n for n, at in committed_at.items() if at <= round(target.timestamp() * 1e6)}
            started = time.monotonic()
            cluster.hasys("postgresql", "restore", "db", "--time", target.isoformat(), "--yes", timeout=1800)
            took = time.monotonic() - started
            # The client has written further rows since the restored database was opened.
            (opened,) = db.sql("select pg_postmaster_start_time()")
            restored = {int(n) for n in db.sql(f"select n from t where inserted < '{opened}'")}
            assert restored == expected, f"{target}: missing {expected - restored}, extra {restored - expected}"
            print(f"{target.isoformat()}: exactly {len(expected)} rows, restored in {took:.1f} s", flush=True)
            cluster.wait_redundant("db", 600)
            harness.wait_for_writes()
            for node in cluster.nodes:  # Each restore leaves a whole database on both nodes.
                cluster.machine(node).run("sh", "-c", "rm -r /var/lib/postgresql/*/main.quarantine/*/* || true")
