"""Follow the guide to changing a two-node cluster."""

import pytest

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.e2e.manual.web_cluster import WEB, start_web

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.page("guides/two-nodes-changes.md")
def test_witness_and_server_come_and_go(servers: Servers, page: Reader) -> None:
    servers.boot("n1", "n2", "w", "n3")
    servers.follow("guides/two-nodes.md", "Create the cluster")
    start_web(servers)
    assert "is ready" in page.run_through("w# hasys join")
    assert servers.wait_redundant("web")["active"] == "n1"
    assert "policy safe" in page.run_only("hasys member remove w")
    page.run_only("w# hasys leave", answers="y")

    servers["n1"].run("hasys policy set alone-allowed --yes")
    servers["n1"].run("hasys member add w --role Witness --address 192.0.2.13")
    assert "waiting for 'hasys join' on w" in page.run_only("hasys policy show")
    assert "policy alone-allowed" in page.run_only("hasys policy undo")

    assert "is ready" in page.run_rest()
    servers["n1"].power_off()
    servers.wait_page(WEB, "Hello from n2")
