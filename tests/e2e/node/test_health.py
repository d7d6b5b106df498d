"""Test that an external load balancer (HAProxy) can route by the health endpoint of real nodes."""

import shutil
import sys
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.shell import LabError, until
from tests.proofs import proves
from tests.support.lab.instrumented import Cluster, Lab

pytestmark = pytest.mark.lab

HTTP_GET_SCRIPT = """
import sys, urllib.error, urllib.request
try:
    with urllib.request.urlopen(sys.argv[1], timeout=2) as answer:
        print(answer.status, answer.read().decode())
except urllib.error.HTTPError as refused:
    print(refused.code, refused.read().decode())
"""
NODE_NAME_SERVER_SCRIPT = """
import http.server, os
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(os.environ["HASYS_NODE"].encode())
http.server.HTTPServer(("", 8080), Page).serve_forever()
"""
HAPROXY_CONFIG = """\
defaults
  mode http
  timeout connect 1s
  timeout client 5s
  timeout server 5s
listen web
  bind 127.0.0.1:8000
  option httpchk GET /healthz/web
  http-check expect status 200
  default-server check port 7415 inter 200ms fall 2 rise 1
"""


def http_get(lab: Lab, url: str) -> str:
    """Fetch ``url`` from the client machine, and return the status and body, or an empty string on no response."""
    try:
        return lab.client.run(sys.executable, "-c", HTTP_GET_SCRIPT, url).strip()
    except LabError:
        return ""


@pytest.mark.deep
@pytest.mark.skipif(shutil.which("haproxy") is None, reason="needs haproxy")
@proves("E5")
def test_haproxy_drops_node_with_expired_lease_and_hung_agent_then_readds_it(lab: Lab, tmp_path: Path) -> None:
    cluster = Cluster(lab)
    for node in cluster.nodes:
        with (cluster.folder / node / "node.yaml").open("a") as file:
            file.write("health: {}\n")
    cluster.start()
    cluster.wait_ready()
    program = application_manifest([sys.executable, "-c", NODE_NAME_SERVER_SCRIPT])
    cluster.apply(group_manifest() + address_manifest("10.77.0.100/24") + program)
    active = cluster.wait_redundant("web")
    (standby,) = set(cluster.nodes) - {active}
    health = {node: f"http://{cluster.machine(node).address()}:7415/healthz/web" for node in cluster.nodes}

    config = tmp_path / "haproxy.cfg"
    servers = (f"  server {node} {cluster.machine(node).address()}:8080\n" for node in cluster.nodes)
    config.write_text(HAPROXY_CONFIG + "".join(servers))
    balancer = lab.client.spawn("haproxy", "-db", "-f", str(config))
    try:
        until(lambda: http_get(lab, "http://127.0.0.1:8000") == f"200 {active}", 10, "the balancer to find the Active")
        assert http_get(lab, health[active]) == f"200 web serves on {active}"
        assert (
            http_get(lab, health[standby])
            == f"503 web does not serve on {standby}: the group is not running on this node"
        )

        frozen = cluster.machine(active).freeze("agent")
        lab.partition([active], [name for name in cluster.members if name != active])
        until(
            lambda: http_get(lab, "http://127.0.0.1:8000") == f"200 {standby}", 20, "the balancer to follow the group"
        )
        assert http_get(lab, health[active]).startswith(f"503 web does not serve on {active}: this node has no permit")

        lab.heal()
        cluster.machine(active).thaw(frozen)
        cluster.wait_redundant("web")
        cluster.hasys("switchover", "web", "--to", active)
        until(
            lambda: http_get(lab, "http://127.0.0.1:8000") == f"200 {active}", 10, "the balancer to take the node back"
        )
    finally:
        balancer.kill()
        balancer.wait()
