"""Follow the guide to replicated PostgreSQL on two nodes without a witness."""

import pytest

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

CLIENT_PSQL = "PGPASSWORD=secret PGCONNECT_TIMEOUT=2 psql -h 192.0.2.120 -U postgres -Atq"
IS_IN_SYNC = "hasys get postgresql --group db | grep {}:InStep"


@pytest.mark.page("guides/postgresql-two-nodes.md")
def test_postgresql_on_two_nodes(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", software=["postgresql"])
    servers.follow("guides/two-nodes.md", "Create the cluster")
    n1 = servers["n1"]
    n1.run("cd / && runuser -u postgres -- psql -c \"alter role postgres password 'secret'; create table t (n int)\"")
    page.run_through("hasys protect")
    servers.wait_success("n1", IS_IN_SYNC.format("n2"))
    page.run_through("hasys postgresql status")
    n1.run(f"{CLIENT_PSQL} -c 'insert into t values (1)'")
    n1.power_off()
    page.run_through("hasys failover", answers="y")
    count = servers.wait_success("n2", f"{CLIENT_PSQL} -c 'insert into t values (2)' -c 'select count(*) from t'")
    assert count.strip() == "2"
    n1.power_on()
    servers.wait_success("n2", IS_IN_SYNC.format("n1"))
