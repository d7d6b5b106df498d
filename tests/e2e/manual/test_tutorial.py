"""Follow the installation guide from two fresh Debian servers, and create a first database."""

import re

import pytest

from tests.e2e.manual.administration import ORDERS, WEB, create_orders, run
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.lab.router import Router

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page(
    "guides/install.md",
    "Debian and Ubuntu",
    "Create the cluster",
    "Check the cluster",
    "Start a web server",
    "Move it, and cut the power",
)
@pytest.mark.parametrize("tiebreaker", ["router", "witness"])
def test_first_cluster(servers: Servers, page: Reader, tiebreaker: str) -> None:
    servers.boot("n1", "n2", installed=False)
    Router(servers.lab).machine.run("ip", "addr", "add", "192.0.2.254/24", "dev", "eth0")
    for name in ("n1", "n2"):
        servers[name].run("ip route replace default via 192.0.2.254")
    run(servers, "n2", page.remaining[0].text)
    page.run_through("hasys init", answers="y\ny")
    assert "cluster shop is ready" in page.run_through("hasys join")
    if tiebreaker == "witness":
        servers.boot("w")
        invitation = run(servers, "n1", "hasys node add w --role Witness --address 192.0.2.13")
        run(servers, "w", re.findall(r"hasys join \d\S+", invitation)[0])
    page.run_through("hasys switchover")
    page.run_through("curl")
    servers.wait_redundant("web")

    servers["n2"].power_off()
    servers.wait_page(WEB, "Hello from n1")
    page.run_through("curl")
    if tiebreaker == "witness":
        servers.wait_success("n1", "hasys status | grep Lost")
        assert "no Standby" in run(servers, "n1", "hasys status")
        assert "n2" in run(servers, "n1", "hasys events --history web")
    servers["n2"].power_on()
    assert servers.wait_redundant("web")["active"] == "n1"

    page.run_rest()
    assert servers.get(WEB) == ""


def test_first_database(servers: Servers) -> None:
    servers.create_cluster()
    for name in ("n1", "n2"):
        run(servers, name, "apt install postgresql")
    create_orders(servers)
    run(servers, "n1", "hasys switchover db --to n2")
    assert run(servers, "n1", ORDERS).split() == ["keyboard"]
    assert servers.wait_redundant("db")["active"] == "n2"

    servers["n2"].power_off()
    assert servers.wait_success("n1", ORDERS).split() == ["keyboard"]
    servers["n2"].power_on()
    servers.wait_redundant("db")

    run(servers, "n1", "hasys config delete group db")
    for name in ("n1", "n2"):
        servers[name].run("test -f /var/lib/postgresql/15/main/PG_VERSION")
