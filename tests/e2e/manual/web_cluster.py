"""A cluster with the manual's group ``web``, which the tests of several short pages share."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from tests.e2e.manual.images import Images
from tests.e2e.manual.servers import Servers
from tests.support.lab.environment import lab_or_skip

WEB = "http://192.0.2.100:8080/"
WEB_SERVER_PID = "$(ss -Hltnp 'sport = 8080' | grep -oP 'pid=\\K[0-9]+')"
"""A shell expression for the process ID of the web server on the machine where it is evaluated."""


@contextmanager
def web_cluster(images: Images, software: Sequence[str]) -> Iterator[Servers]:
    """Yield the manual's cluster. Its two servers have the Debian packages ``software``."""
    with lab_or_skip() as lab:
        servers = Servers(lab, images)
        servers.create_cluster(software)
        servers.create_web()
        yield servers


def reset_web(servers: Servers) -> Servers:
    """Run ``web`` on n1 as the manual leaves it, even if the previous test has moved it or has failed."""
    for machine in servers.machines.values():
        if not machine.machine.on:
            machine.power_off()
            machine.power_on()
    servers.wait_success("n1", "hasys apply -f web.yaml --prune --wait")
    if servers.wait_redundant("web")["active"] != "n1":
        servers["n1"].run("hasys switchover web --to n1")
        servers.wait_redundant("web")
    return servers


def start_web(servers: Servers) -> None:
    """Start the manual's group, and wait until n2 is its Standby."""
    servers.follow("guides/install.md", "Start a web server")
    print(servers.wait_success("n2", "hasys status | grep -E '^web +Running +n1 +n2'"))
