"""Follow the guide to changing a two-node cluster."""

import pytest

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.e2e.manual.web_cluster import WEB, start_web

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page("guides/servers.md", "Add a witness", "Remove the witness and return to two servers")
@pytest.mark.page("guides/two-servers.md", "Change the policy")
def test_witness_and_server_come_and_go(servers: Servers, pages: Reader) -> None:
    servers.boot("n1", "n2", "w", "n3")
    servers.follow("guides/two-servers.md", "Create a cluster with manual failover")
    start_web(servers)
    assert "is ready" in pages.run_through("w# hasys join")
    assert servers.wait_redundant("web")["active"] == "n1"
    assert "policy safe" in pages.run_only("hasys node remove w")
    pages.run_only("w# hasys node leave", answers="y")

    servers["n1"].run("hasys cluster policy set alone-allowed --yes")
    servers["n1"].run("hasys node add w --role Witness --address 192.0.2.13")
    assert "waiting for 'hasys join' on w" in pages.run_only("hasys cluster policy show")
    assert "policy alone-allowed" in pages.run_only("hasys cluster policy undo")

    third_server = Reader(servers, "guides/servers.md", ["Add a server"])
    assert "is ready" in third_server.run_through("n3# hasys join")
    servers["n1"].power_off()
    servers.wait_page(WEB, "Hello from n2")
