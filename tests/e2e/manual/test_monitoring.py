"""Follow the guides that connect a cluster to monitoring systems."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from hasys.lab.shell import until
from tests.e2e.manual.images import Images
from tests.e2e.manual.prose import run_inline
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import ADDRESSES, WAIT_SECONDS, Servers
from tests.e2e.manual.web_cluster import WEB, WEB_SERVER_PID, reset_web, web_cluster

pytestmark = [pytest.mark.lab, pytest.mark.long]

MONITORING = "advanced/monitoring.md"
CHECK = "n3# runuser -u nagios -- hasys check --context /etc/nagios/hasys/client.yaml"
COLLECTOR = """
import concurrent.futures, grpc

class Handler(grpc.GenericRpcHandler):
    def service(self, call):
        return grpc.unary_unary_rpc_method_handler(lambda request, _: print(call.method, request, flush=True) or b"")

server = grpc.server(concurrent.futures.ThreadPoolExecutor(1), [Handler()])
server.add_insecure_port("192.0.2.200:4317")
server.start()
server.wait_for_termination()
"""
"""An OTLP collector for the lab's client. It prints a line for each request."""


@pytest.fixture(scope="module")
def cluster(images: Images) -> Iterator[Servers]:
    with web_cluster(images, []) as servers:
        yield servers


@pytest.fixture
def servers(cluster: Servers) -> Servers:
    return reset_web(cluster)


@pytest.mark.page(
    "advanced/monitoring.md",
    "View the timeline of a failover",
    "Export metrics to Prometheus",
    "Export metrics and traces to OpenTelemetry",
    "Turn off the exporter",
)
def test_monitoring(servers: Servers, page: Reader, tmp_path: Path) -> None:
    servers["n1"].power_off()
    servers.wait_page(WEB, "Hello from n2")
    servers["n1"].power_on()
    servers.wait_redundant("web")
    history = page.run_through("hasys events --history web")
    for text in ("web: failover from n1 to n2", "detected:", "decided:", "granted:", "permitted", "web-ip started"):
        assert text in history
    page.run_through("--svg")
    run_inline(page, "n1# head -c 100 web.svg", "<svg")

    web_server = servers["n2"].run(f"echo {WEB_SERVER_PID}")
    page.run_through("curl")
    for member in ("n1", "n2", "w"):
        servers.wait_page(f"http://{ADDRESSES[member]}:7414/metrics", "\nhasys_up 1")
    assert servers["n2"].run(f"echo {WEB_SERVER_PID}") == web_server
    page.run_through("hasys.json")
    run_inline(page, "n1# python3 -m json.tool hasys.json >/dev/null && grep ^groups: hasys.rules.yaml")

    received = tmp_path / "received"
    with received.open("wb") as log:
        servers.lab.client.spawn(sys.executable, "-c", COLLECTOR, output=log.fileno())
    page.run_through("telemetry.otlp")
    until(lambda: "hasys_up" in received.read_text(), WAIT_SECONDS, "metrics at the collector", every=0.5)
    run_inline(page, "n1# hasys switchover web --to n1")
    until(lambda: "TraceService" in received.read_text(), WAIT_SECONDS, "a trace at the collector", every=0.5)

    page.run_rest()
    for member in ("n1", "n2", "w"):
        run_inline(page, f"{member}# systemctl show -p ActiveState hasys-shop-{member}-telemetry", "inactive")
    assert servers.get(WEB) == "Hello from n1"


@pytest.mark.page("advanced/monitoring.md", "Give the plugin read-only access", "Run the plugin", "Remove the plugin")
def test_nagios(servers: Servers, page: Reader) -> None:
    servers.boot("n3")
    servers["n3"].run("useradd --system --home-dir /var/lib/nagios --create-home nagios")
    page.run_through("hasys check")
    run_inline(page, f"{CHECK} --group web --timeout 5s", "HASYS OK")
    run_inline(page, f"{CHECK} --group shop", "HASYS UNKNOWN", status=3)
    run_inline(page, CHECK.replace("check", "stop web"), "not allowed", status=1)
    run_inline(page, "n1# hasys maintenance on web --failover-only")
    run_inline(page, CHECK, "HASYS WARNING", "paused", status=1)
    run_inline(page, "n1# hasys maintenance off web")
    servers.lab.partition(["n3"], ["n1", "n2", "w"])
    run_inline(page, f"{CHECK} --timeout 2s", "HASYS CRITICAL", status=2)
    servers.lab.heal()

    page.run_through("hasys config delete")
    run_inline(page, CHECK, "HASYS UNKNOWN", status=3)
    page.run_rest()
