"""Replicate a single file, and restore a backup that is older than its last edit."""

import pytest

from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

FILE = "/etc/app.conf"


def test_restore_quarantines_a_version_that_is_newer_than_the_backup(servers: Servers) -> None:
    servers.create_cluster()
    n1, n2 = servers["n1"], servers["n2"]
    n1.run(f"echo 'port = 1' >{FILE} && hasys new directory {FILE} --group app && hasys apply -f app.yaml --wait")
    servers.wait_redundant("app")
    servers.follow("guides/backup.md", "Back up the cluster")
    n1.run(f"sed -i s/1/2/ {FILE} && hasys switchover app --to n2")
    assert n2.run(f"cat {FILE}").output.strip() == "port = 2"

    servers.follow("advanced/cluster-restore.md", "Restore the cluster state")
    active = servers[servers.wait_redundant("app")["active"]]
    assert active.run(f"cat {FILE} {FILE}.hasys-old").output.splitlines() == ["port = 1", "port = 2"]
    assert "app/app-file1" in active.run("hasys data quarantine list").output
