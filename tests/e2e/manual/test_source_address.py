"""Follow the guide that makes the virtual IP the source of a service's outgoing connections."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from hasys.lab.machine import Machine
from hasys.lab.shell import in_netns
from tests.e2e.manual.administration import run
from tests.e2e.manual.pair import NODES, SITE, create_pair
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import ADDRESSES, Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

VIRTUAL_IP, PARTNER, OTHER_SERVER, NEIGHBOR = "192.0.2.100", "203.0.113.25", "203.0.113.26", "192.0.2.53"
PROXY = f"{SITE}partner/"
NGINX_SITE = f"""\
server {{
    listen 80 default_server;
    root /var/www/html;
    location /partner/ {{ proxy_pass http://{PARTNER}/; }}
}}
"""
CONNECT_AT_START = f"[Service]\nExecStartPre=-/usr/bin/curl --silent --max-time 2 http://{PARTNER}/\n"


@contextmanager
def _echo_source(machine: Machine) -> Iterator[list[str]]:
    """Run a web server that answers with the client's address, and yield the addresses of its clients."""
    sources: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            sources.append(self.client_address[0])
            self.send_response(200)
            self.end_headers()
            self.wfile.write(self.client_address[0].encode())

    with in_netns(machine.netns, lambda: HTTPServer(("", 80), Handler)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield sources
        finally:
            server.shutdown()


def _source(servers: Servers, machine: str, destination: str) -> str:
    return servers[machine].run(f"curl --silent --max-time 5 http://{destination}/").output


@pytest.mark.page("guides/networks.md", "Use the virtual IP as the source of outgoing connections")
def test_outside_server_sees_only_the_virtual_ip(servers: Servers, page: Reader) -> None:
    router = create_pair(servers, ["nginx"], ["/var/www", "/etc/nginx"]).machine
    for address in (PARTNER, OTHER_SERVER, NEIGHBOR):
        router.run("ip", "addr", "add", address, "dev", "lo")
    servers.write("n1", "/etc/nginx/sites-available/default", NGINX_SITE)
    servers.write("n1", "/var/www/html/index.html", "home")
    servers.write("n1", "/etc/systemd/system/nginx.service.d/partner.conf", CONNECT_AT_START)

    with _echo_source(router) as sources:
        servers["n1"].run("systemctl daemon-reload && systemctl restart nginx")
        run(servers, "n1", f"hasys protect nginx --group web --address {VIRTUAL_IP} --url http://localhost/ --yes")
        assert servers.get(PROXY) == ADDRESSES["n1"]

        page.run_rest()
        assert servers.get(PROXY) == VIRTUAL_IP
        assert _source(servers, "n1", OTHER_SERVER) == ADDRESSES["n1"]
        assert _source(servers, "n2", PARTNER) == ADDRESSES["n2"]
        assert VIRTUAL_IP not in servers["n1"].run("ss -Htun dst 192.0.2.12").output
        servers.wait_redundant("web")
        run(servers, "n1", "hasys doctor drill web")

        sources.clear()
        run(servers, "n1", "hasys switchover web --to n2")
        servers.wait_page(PROXY, VIRTUAL_IP)
        assert set(sources) == {VIRTUAL_IP}
        assert _source(servers, "n1", PARTNER) == ADDRESSES["n1"]
        servers.wait_redundant("web")

        sources.clear()
        servers["n2"].power_off()
        servers.wait_page(PROXY, VIRTUAL_IP)
        servers["n2"].power_on()
        servers.wait_redundant("web")
        assert set(sources) == {VIRTUAL_IP}

        # The kernel drops the route with the address, and the Command does not run again in these two cases.
        servers["n1"].run(f"ip addr del {VIRTUAL_IP}/24 dev eth0")
        servers.wait_page(PROXY, VIRTUAL_IP)
        for name in NODES:
            servers[name].machine.cable(plugged=False)
        servers.wait_success("n1", "hasys status | grep frozen")
        for name in NODES:
            servers[name].machine.cable(plugged=True)
        active = servers.wait_redundant("web")["active"]
        servers.wait_page(PROXY, VIRTUAL_IP)

        servers["n1"].run(f"sed -i 's/via 192.0.2.254/dev eth0/; s/{PARTNER}/{NEIGHBOR}/' source.yaml")
        run(servers, "n1", "hasys apply -f source.yaml --wait")
        assert _source(servers, active, NEIGHBOR) == VIRTUAL_IP
        assert _source(servers, active, PARTNER) == ADDRESSES[active]
