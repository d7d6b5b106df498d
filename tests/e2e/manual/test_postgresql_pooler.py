"""Follow the guide to the pooler, on servers where the service of the package pgbouncer is running too."""

import pytest

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page("advanced/postgresql-pooler.md")
def test_postgresql_pooler(servers: Servers, page: Reader) -> None:
    servers.create_cluster(software=["postgresql", "pgbouncer"])
    servers.create_database()
    n1 = servers["n1"]
    n1.run("sed -i 's/^[^:]*:[^:]*:/*:*:/' .pgpass")  # Replaces the prompt of psql.

    assert "192.0.2.11" in page.run_through("psql -h 192.0.2.122")
    assert "192.0.2.12" in page.run_through("psql -h 192.0.2.122")
    assert "db-pooler is Running on n1" in page.run_through("hasys postgresql pooler db")
    assert "default_pool_size = 40" in page.run_through("--set default_pool_size")
    assert "process up" in n1.run("cat /run/hasys/shop-n1/output/db-pooler/db-pooler.log").output
    assert "db-pooler" in n1.run("hasys unprotect db --yes || true").output
    page.run_rest()

    n1.run("systemctl is-active pgbouncer && psql -h 192.0.2.120 -U postgres -c 'select 1'")
    assert n1.run("find /run/hasys -name users.txt").output.strip() == ""
    servers.wait_success("n2", "! grep 'all all 192.0.2.11/32' /etc/postgresql/15/main/pg_hba.conf")
