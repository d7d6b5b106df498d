"""Measure how long a major upgrade of a large database stops writes. ``HASYS_MEGABYTES`` sets the size."""

import os
import time

import pytest

from tests.support.databases.harness import VIP
from tests.support.databases.postgresql_versions import DEFAULT_VERSION, bin_dir, requires_postgresql
from tests.support.databases.upgradable_database import PASSWORD, upgradable_database

MEGABYTES = int(os.environ.get("HASYS_MEGABYTES", "2048"))
MEGABYTES_PER_SCALE = 14.9
"""The size of pgbench's tables and indexes at scale 1."""
MAX_PAUSE_SECONDS = 30.0
TIMEOUT_SECONDS = 3000.0
CHECKSUM = "select count(*), sum(hashtext(a::text)::bigint) from pgbench_accounts a"


@pytest.mark.timeout(7200)
@requires_postgresql(17)
def test_major_upgrade_stops_writes_briefly_and_loses_no_row() -> None:
    with upgradable_database(DEFAULT_VERSION, 17) as db:
        client, connection = db.cluster.lab.client, f"host={VIP} user=postgres password={PASSWORD}"

        def checksum() -> str:
            return client.run("psql", "-XAt", connection, "-c", CHECKSUM, timeout=TIMEOUT_SECONDS)

        scale = int(MEGABYTES / MEGABYTES_PER_SCALE) + 1
        client.run(str(bin_dir() / "pgbench"), "-iq", "-IdtGvp", f"-s{scale}", connection, timeout=TIMEOUT_SECONDS)
        size = int(db.query("select pg_database_size('postgres')")) >> 20
        assert size >= MEGABYTES
        before = checksum()
        db.wait_redundant()

        started_at = time.monotonic()
        print(db.upgrade("--to", "17", timeout=TIMEOUT_SECONDS))
        finished_at = time.monotonic()
        db.wait_redundant()
        redundant_at, pause = time.monotonic(), db.longest_pause(started_at)
        print(
            f"{size} MB: writes stopped for {pause:.1f} s; the command took {finished_at - started_at:.0f} s; "
            f"redundant {redundant_at - finished_at:.0f} s later; {db.writer.lost()} of "
            f"{len(db.writer.confirmed())} rows lost"
        )
        assert (db.major_version(), db.writer.lost(), checksum()) == (17, 0, before)
        assert pause < MAX_PAUSE_SECONDS

        db.cluster.lab.power_off(db.wait_redundant())
        db.wait_for_writes()
        assert (db.major_version(), db.writer.lost(), checksum()) == (17, 0, before)
