"""Follow the guide to replacing a lost node of a two-node cluster."""

import pytest

from tests.e2e.manual.administration import create_page
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.e2e.manual.web_cluster import WEB, start_web

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page(
    "guides/servers.md",
    "Replace one of two servers",
    "If the surviving server may lack data",
    "If the old machine returns",
)
def test_first_server_is_replaced_and_returns(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2")
    servers.follow("guides/two-servers.md", "Create a cluster with manual failover")
    start_web(servers)
    old = servers["n1"]
    old.power_off()
    servers.wait_success("n2", "hasys status | grep 'hasys node replace n1 n1'")
    servers.wait_success("n2", "hasys failover web --force --to n2 --yes")
    servers.wait_page(WEB, "Hello from n2")

    servers.boot("n4")
    create_page(servers, "n4")
    servers.machines["n1"] = servers.machines.pop("n4")
    page.values["hasys node replace"] = "hasys node replace --timeout 1s"  # The test has only one terminal.
    page.run_through("hasys node replace", answers="y", status=4)
    page.run_through("hasys status")
    assert "replaced n1" in servers["n2"].run("hasys node replace n1 n1 --address 192.0.2.15").output
    page.run_through("--accept-loss", status=1)
    servers["n2"].run("hasys switchover web --to n1")
    servers.wait_page(WEB, "Hello from n4")

    servers.machines["n4"], servers.machines["n1"] = servers["n1"], old
    old.power_on()
    servers.wait_success("n1", "hasys doctor | grep 'has been replaced'")
    assert servers.get(WEB) == "Hello from n4"
    page.run_through("hasys node leave", answers="y")
    page.run_rest()
