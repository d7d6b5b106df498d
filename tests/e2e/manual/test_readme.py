"""Follow the README from two servers without hasys to an application that survives a power loss."""

import pytest

from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.lab.router import Router

pytestmark = [pytest.mark.lab, pytest.mark.long]

SITE = "http://192.0.2.100/"


@pytest.mark.page("../README.md")
def test_readme_protects_a_running_application(servers: Servers, page: Reader) -> None:
    Router(servers.lab).machine.run("ip", "addr", "add", "192.0.2.254/24", "dev", "eth0")
    for name, software in (("n1", ["nginx"]), ("n2", [])):
        servers.boot(name, software=software, installed=False, native_directories=("/var/www", "/etc/nginx"))
        servers[name].run("ip route replace default via 192.0.2.254")
    servers.write("n1", "/var/www/html/index.html", "before hasys")

    page.run_through("hasys init", answers="y\ny")
    page.run_through("hasys protect", answers="y")
    assert servers.get(SITE) == "before hasys"

    servers.wait_redundant("nginx")
    servers["n1"].run("echo 'last write' >/var/www/html/index.html && sync /var/www/html/index.html")
    servers["n1"].power_off()
    servers.wait_page(SITE, "last write")
