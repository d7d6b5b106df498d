"""Follow the guide to the two-node policy ``gateway``."""

import pytest

from tests.e2e.manual.prose import read_block, run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.e2e.manual.web_cluster import WEB
from tests.support.lab.router import Router

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page("guides/two-servers.md", "Create a cluster that uses the router")
def test_gateway_policy(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2")
    Router(servers.lab).machine.run("ip", "addr", "add", "192.0.2.254/24", "dev", "eth0")
    assert "returned 8 of 8 echoes" in page.run_through("hasys init", answers="y\ny")
    assert "returned 8 of 8 echoes" in page.run_through("hasys join")
    assert "policy gateway" in page.run_through("hasys status")
    run_inline(page, "n1# hasys status -o wide", "policy gateway assumes")
    assert "192.0.2.254" in page.run_rest()
    servers.follow("guides/install.md", "Start a web server")
    servers.wait_redundant("web")
    run_inline(page, "n2# hasys doctor what-if", "policy gateway assumes")

    servers.write("n1", "/root/echoes.nft", read_block("reference/two-node-policies.md", "table ip echoes"))
    servers["n1"].run("nft -f /root/echoes.nft")
    run_inline(page, "n1# hasys doctor", "192.0.2.254")

    servers["n1"].power_off()
    servers.wait_page(WEB, "Hello from n2")
    servers.wait_success("n2", "hasys status | grep 'web failed over to n2 in .* It has no Standby'")
    servers["n1"].power_on()
    servers.wait_success("n1", "hasys status | grep -E '^web +Running +n2 +n1'")
