"""Follow the guide to the replication modes of PostgreSQL, on three servers that have data."""

import pytest

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

PSQL = "psql -h 192.0.2.120 -U postgres -At -c"


@pytest.mark.page("advanced/postgresql-replication.md")
def test_postgresql_replication(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", "w", software=["postgresql"])
    guide = Reader(servers, "guides/install.md", ["Create a cluster with a witness"])
    guide.values |= {"witness w": "node w", "hasys init": "hasys init --profile wan"}
    guide.run_rest()
    servers.create_database()
    n1 = servers["n1"]

    def standby_names() -> str:
        return n1.run(f"{PSQL} 'show synchronous_standby_names'").output.strip()

    n1.run(f"{PSQL} 'create table orders as select 1 as item'")
    assert "Replication: Synchronous; commits wait for" in page.run_through("hasys postgresql status")
    assert "commits wait for 1 of n2, w" in page.run_through("--mode quorum")
    assert "at most 30s behind" in page.run_through("--mode asynchronous")
    servers.wait_success("n1", f"test -z \"$({PSQL} 'show synchronous_standby_names')\"")
    page.run_through("--mode synchronous")
    assert standby_names() in ('"n2"', '"w"')
    page.run_through("hasys switchover")
    assert n1.run(f"{PSQL} 'select item from orders'").output.strip() == "1"
    page.run_rest()
    assert "remoteSynchronous: Fallback" in n1.run("hasys config get postgresql db-server -o yaml").output
