"""Follow the README from two servers without hasys to an application that survives a power loss."""

import pytest

from hasys.lab.shell import until
from tests import ROOT
from tests.e2e.manual.administration import run
from tests.e2e.manual.manager_setup import MAIL_SERVER, receive_mail
from tests.e2e.manual.pair import NODES, SITE, add_router
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import WAIT_SECONDS, Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

OPEN_PORTS = "ufw allow 7410:7413,7443/tcp && ufw allow 7413/udp"


@pytest.mark.page("../README.md")
def test_readme_protects_a_running_application(servers: Servers, page: Reader) -> None:
    """The machines share a kernel, so they have no watchdog device. tests/e2e/vm/test_guides.py covers the reset."""
    assert f"`{OPEN_PORTS}`" in (ROOT / "README.md").read_text("utf-8")
    for name, software in (("n1", ["nginx", "ufw"]), ("n2", ["ufw"]), ("w", ["ufw"])):
        servers.boot(name, software=software, installed=False, native_directories=("/var/www", "/etc/nginx"))
        run(servers, name, f"ufw allow 80/tcp && ufw --force enable && {OPEN_PORTS}")
    add_router(servers)
    servers.write("n1", "/var/www/html/index.html", "before hasys")

    page.run_through("hasys init", answers="y")
    page.run_through("hasys protect", answers="y")
    assert servers.get(SITE) == "before hasys"
    for name in NODES:
        assert "softdog" in run(servers, "n1", f"hasys config show {name}")

    page.values["mail.example.com"] = f"{MAIL_SERVER} --smtp-security none"
    with receive_mail(servers) as mailbox:
        page.run_through("hasys manager alerts", answers="y")
        assert mailbox.recipients[:2] == [["kim@example.com"]] * 2

        servers.wait_redundant("nginx")
        servers["n1"].run("echo 'last write' >/var/www/html/index.html && sync /var/www/html/index.html")
        servers["n1"].power_off()
        servers.wait_page(SITE, "last write")
        until(
            lambda: any("nginx failed over to n2" in " ".join(mail["Subject"].split()) for mail in mailbox.mails),
            WAIT_SECONDS,
            "the alert",
        )
