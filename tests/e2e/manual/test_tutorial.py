"""Follow the tutorial from three fresh Debian servers."""

import pytest

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

WEB = "http://192.0.2.100:8080/"
ORDERS = "psql -h 192.0.2.120 -U postgres -At -c 'select item from orders'"


@pytest.mark.page("tutorial/first-cluster.md")
def test_first_cluster(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", "w", installed=False)
    assert "cluster shop is ready" in page.run_through("w# hasys join")
    page.run_through("hasys switchover")
    page.run_through("curl")
    servers.wait_redundant("web")

    servers["n2"].power_off()
    servers.wait_page(WEB, "Hello from n1")
    servers.wait_success("n1", "hasys status | grep Lost")
    assert "not redundant" in page.run_through("hasys status")
    assert "n2" in page.run_through("hasys history")
    servers["n2"].power_on()
    assert servers.wait_redundant("web")["active"] == "n1"

    page.run_rest()
    assert servers.get(WEB) == ""


@pytest.mark.page("tutorial/first-database.md")
def test_first_database(servers: Servers, page: Reader) -> None:
    servers.create_cluster()
    page.run_through("hasys status")
    servers.wait_redundant("db")
    page.run_through("select item")
    assert servers.wait_redundant("db")["active"] == "n2"

    servers["n2"].power_off()
    assert servers.wait_success("n1", ORDERS).split() == ["keyboard"]
    servers["n2"].power_on()
    servers.wait_redundant("db")

    page.run_rest()
    for name in ("n1", "n2"):
        servers[name].run("test -f /var/lib/postgresql/15/main/PG_VERSION")
