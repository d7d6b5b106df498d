"""Test that the page of a group shows the replicas and the failing WAL archive of its PostgreSQL.

The cluster has a witness, because a pair supports only synchronous replication.
"""

import re

import pytest
from playwright.sync_api import Page, expect

from hasys.lab import database
from tests.e2e.browser.navigation import visit
from tests.e2e.browser.with_witness import cluster_with_witness, url_with_witness
from tests.support.lab.instrumented import Cluster

__all__ = ["cluster_with_witness", "url_with_witness"]
pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]
SETTINGS = "archive_mode = on\narchive_command = 'false'"


@pytest.mark.deep
@pytest.mark.skipif(not database.version(), reason="needs PostgreSQL")
def test_group_page_shows_the_mode_the_lag_and_the_archiver(page: Page, cluster: Cluster) -> None:
    cluster.lab.record.data.chmod(0o711)  # The database user must reach its data directory.
    for name in cluster.nodes:
        database.install(cluster.machine(name), starts=name == "n1")
        file = f"/etc/postgresql/{database.version()}/main/conf.d/archive.conf"
        cluster.machine(name).run("sh", "-c", f'echo "{SETTINGS}" > {file}')
    n1, manifest = cluster.machine("n1"), cluster.lab.record.data / "db.yaml"
    new = cluster.command("new", "postgresql", "--address", "10.77.0.102/24", "--save-to", str(manifest))
    n1.run("env", f"HOME={n1.disk}", *new)
    cluster.apply(manifest.read_text())
    try:
        cluster.wait_redundant("db", timeout=90)
        visit(page, "/clusters/demo/groups/db")
        panel = page.get_by_role("region", name="Database db-server")
        expect(panel.get_by_text("Commits wait for n2.")).to_be_visible()
        expect(panel.get_by_text(re.compile(r"timeline \d+ · lag .* · can take over"))).to_be_visible()
        expect(panel.get_by_text(re.compile(r"WAL archive: Failing · files waiting: \d+"))).to_be_visible()
        cluster.hasys("postgresql", "replication", "db", "--mode", "asynchronous", "--yes")
        expect(panel.get_by_text("Replication: Asynchronous")).to_be_visible()
    finally:
        cluster.hasys("config", "delete", "group", "db", timeout=90)
