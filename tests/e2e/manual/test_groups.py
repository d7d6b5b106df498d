"""Follow the guides that configure a group: manifests, monitors, failover policies, networks and dependencies."""

from collections.abc import Iterator

import pytest

from hasys.lab.shell import until
from tests.e2e.manual.images import Images
from tests.e2e.manual.prose import run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import WAIT_SECONDS, Servers
from tests.e2e.manual.web_cluster import WEB, WEB_SERVER_PID, reset_web, web_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

LISTING = "Directory listing"
FIREWALL = "table inet office { chain input { type filter hook input priority 0; tcp dport 23 drop; }; }"


@pytest.fixture(scope="module")
def cluster(images: Images) -> Iterator[Servers]:
    with web_cluster(images, ["postgresql"]) as servers:
        yield servers


@pytest.fixture
def servers(cluster: Servers) -> Servers:
    return reset_web(cluster)


@pytest.mark.page(
    "guides/own-program.md",
    "Write a manifest",
    "Check the group",
    "Change the manifest",
    "Remove or replace a resource",
    "Delete the group",
)
def test_manifests(servers: Servers, page: Reader) -> None:
    page.run_through("--dry-run")
    assert "intranet" not in servers["n1"].run("hasys config get groups").output
    assert "200 OK" in page.run_through("curl")
    assert "Running" in page.run_through("hasys describe")
    run_inline(page, "n1# hasys retry intranet")
    assert "intranet-ip" in page.run_through("hasys config get resources")
    assert "web" not in page.run_through("hasys config get groups")
    assert "status:" in page.run_through("-o yaml")

    page.run_through("--wait")
    assert LISTING in servers.get("http://192.0.2.101:8082/")
    page.run_through("previous.yaml --wait")
    assert LISTING in servers.get("http://192.0.2.101:8081/")
    run_inline(page, "n1# sed -i s/8082/8081/ intranet.yaml")
    run_inline(page, "n1# EDITOR='sed -i s/8081/8083/' hasys config edit app/intranet-app", "configured")
    servers.wait_page("http://192.0.2.101:8083/", LISTING)

    assert "VirtualIP/intranet-ip pruned" in page.run_through("--prune --wait")
    assert LISTING in servers.get("http://192.0.2.102:8081/")
    assert servers.get("http://192.0.2.101:8081/") == ""
    run_inline(page, "n1# hasys config delete virtualip intranet-vip", "intranet-app", status=1)

    page.run_rest()
    assert servers.get("http://192.0.2.102:8081/") == ""
    run_inline(page, "n1# hasys help examples/database.yaml | grep kind:", "Group")


@pytest.mark.page(
    "guides/own-program.md",
    "Add a monitor",
    "See the results of a monitor",
    "Recover automatically when a program hangs",
    "Remove a monitor",
)
def test_monitors(servers: Servers, page: Reader) -> None:
    assert "passed" in page.run_through("hasys doctor monitor -f")
    assert "page" in page.run_through("hasys status")
    assert "passed" in page.run_through("hasys doctor monitor page")

    hung = servers["n1"].run(f"echo {WEB_SERVER_PID}").output.strip()
    servers["n1"].run(f"kill -STOP {hung}")
    servers.wait_success("n1", "hasys events web | grep MonitorFailed")
    run_inline(page, "n1# hasys doctor monitor page", status=1)
    run_inline(page, "n1# hasys status", "Failed")
    servers["n1"].run(f"kill -0 {hung}")  # An alert restarts nothing.

    page.run_through("hasys apply")
    servers.wait_page(WEB, "Hello from n1")
    run_inline(page, "n1# hasys events web", "MonitorRestart")

    page.run_rest()
    assert servers.get(WEB) == "Hello from n1"


@pytest.mark.page("guides/change-settings.md")
def test_failover_policies(servers: Servers, page: Reader) -> None:
    page.run_through("mode=Manual")
    servers["n1"].power_off()
    servers.wait_success("n2", "hasys status | grep Blocked")
    assert servers.get(WEB) == ""
    run_inline(page, "n2# hasys switchover web")
    assert servers.get(WEB) == "Hello from n2"
    servers["n1"].power_on()
    servers.wait_redundant("web")

    assert "passed" in page.run_through("hasys doctor monitor may-serve")
    servers["n1"].run("touch /etc/no-failover")
    servers.wait_success("n1", "hasys status | grep 'may-serve.*Failed'")
    run_inline(page, "n1# hasys switchover web", "may-serve", status=1)
    run_inline(page, "n1# hasys failover web --force --to n1")
    assert servers.get(WEB) == "Hello from n1"
    servers["n1"].run("rm /etc/no-failover")

    page.run_through("failover.limit")
    run_inline(page, "n1# hasys config get group web -o yaml", "failovers: 3")
    page.run_through("failover.failback", answers="y")
    run_inline(page, "n1# hasys config get group web -o yaml", "failback:")

    page.run_through("rebootFailedNode=true")
    assert servers.wait_redundant("web")["active"] == "n1"
    servers["n1"].run(f"mv /srv/tutorial /srv/broken && kill {WEB_SERVER_PID}")
    servers.wait_page(WEB, "Hello from n2")
    until(lambda: not servers["n1"].machine.on, WAIT_SECONDS, "n1 to reboot", every=0.2)
    servers["n1"].power_off()  # A lab machine does not boot again by itself.
    servers["n1"].power_on()
    servers["n1"].run("mv /srv/broken /srv/tutorial")
    servers.wait_success("n1", "hasys retry web")
    servers.wait_redundant("web")

    assert "rebootFailedNode: true" in servers["n1"].run("hasys config get group web -o yaml").output
    assert "rebootFailedNode" in page.run_through("hasys config show")
    page.run_rest()
    assert "rebootFailedNode: false" in servers["n1"].run("hasys config get group web -o yaml").output
    assert servers.get(WEB) == "Hello from n2"


@pytest.mark.page("advanced/group-placement.md", "Keep a group with another", "Keep groups apart", "Remove a rule")
def test_group_placement(servers: Servers, page: Reader) -> None:
    page.run_through("hasys switchover web")
    assert servers.wait_redundant("reports", "n2")["active"] == "n2"
    run_inline(page, "n1# hasys switchover reports", "must run with web", status=1)

    page.run_through("apply -f apart.yaml")
    servers.wait_success("n1", "hasys events reports | grep 'from n2 to n1'")
    assert "must run apart from web" in " ".join(page.run_through("hasys doctor what-if").split())
    run_inline(page, "n1# hasys config delete group web", "spec.placement", status=1)
    page.run_rest()
    assert servers.get(WEB) == "Hello from n2"


@pytest.mark.page(
    "guides/networks.md",
    "Check the heartbeat networks",
    "When a cable, a switch or the gateway fails",
    "Reload or save the firewall",
)
def test_networks(servers: Servers, page: Reader) -> None:
    assert page.run_through("hasys doctor networks").count("healthy") == 3
    assert "n2" in page.run_through("hasys doctor what-if")
    servers["n1"].machine.cable(False)
    try:
        servers.wait_page(WEB, "Hello from n2")
        print(servers.wait_success("n2", "hasys doctor networks | grep 'n1 - n2.*no response'"))
    finally:
        servers["n1"].machine.cable(True)
    servers.wait_redundant("web")
    page.run_through("hasys events")
    run_inline(page, "n1# hasys events --reason NodeLost", "n1")

    page.run_through("network.gateway")
    run_inline(page, "n1# hasys config get group web -o yaml", "gateway: Ignore")
    run_inline(page, "n1# hasys config unset web network.gateway")
    assert "gateway: Ignore" not in servers["n1"].run("hasys config get group web -o yaml").output
    run_inline(page, "n1# hasys switchover web --to n1")

    servers["n1"].run(f"nft '{FIREWALL}'")
    assert "nftables.conf" not in page.run_rest()
    saved = servers["n1"].run("cat /etc/nftables.conf").output
    assert "hasys_" not in saved
    run_inline(page, "n1# nft -f /etc/nftables.conf")
    assert servers["n1"].run("nft list ruleset").output.count("dport 23") == 1
    servers.wait_success("n1", "nft list tables | grep hasys_")
    assert servers.get(WEB) == "Hello from n1"


@pytest.mark.page("advanced/group-placement.md", "Start one group after another", "Remove the dependency")
def test_group_dependencies(servers: Servers, page: Reader) -> None:
    servers.create_database()
    assert "- db" in page.run_through("hasys config get group")
    page.run_through("hasys status")

    run_inline(page, "n1# hasys config delete group db", "web", status=1)
    run_inline(page, "n1# hasys stop db", "web", "Stop db anyway", answers="y")
    assert servers.get(WEB) == "Hello from n1"
    run_inline(page, "n1# hasys switchover web", "db", status=1)
    run_inline(page, "n1# hasys stop web")
    run_inline(page, "n1# hasys start web", "waiting for db", status=1)
    run_inline(page, "n1# hasys status", "waiting for db")
    assert servers.get(WEB) == ""
    run_inline(page, "n1# hasys start db")
    servers.wait_page(WEB, "Hello")

    page.run_rest()
    run_inline(page, "n1# hasys config delete group db")
    assert "Hello" in servers.get(WEB)
