"""Two Debian servers under the policy ``gateway``."""

from collections.abc import Sequence

from tests.e2e.applications.shop import SHOP
from tests.e2e.manual.administration import run
from tests.e2e.manual.reader import Reader
from tests.e2e.manual.servers import Servers
from tests.support.lab.router import Router

NODES = ("n1", "n2")
SITE = "http://192.0.2.100/"
SHOP_SOFTWARE = " ".join(SHOP.packages).split()
_ROUTER_ADDRESS = "192.0.2.254"
_SHOP_DIRECTORIES = ("/var/www", "/data", "/etc/nginx", "/etc/php", "/var/lib/php", "/etc/mysql", "/var/lib/mysql")


def add_router(servers: Servers) -> Router:
    """Give both servers a default gateway, which they keep after a reboot."""
    router = Router(servers.lab)
    router.machine.run("ip", "addr", "add", f"{_ROUTER_ADDRESS}/24", "dev", "eth0")
    route = f"ip route replace default via {_ROUTER_ADDRESS}"
    for name in NODES:
        servers[name].run(f"{route} && echo '  up {route}' >>/etc/network/interfaces")
    return router


def create_pair(
    servers: Servers, software: Sequence[str], native_directories: Sequence[str], *, profile: str = "default"
) -> Router:
    """Boot n1 and n2, and create the cluster with the installation guide's commands."""
    servers.boot(*NODES, software=software, native_directories=native_directories)
    router = add_router(servers)
    guide = Reader(servers, "guides/install.md", ["Create the cluster"])
    guide.values["hasys init"] = f"hasys init --profile {profile}"
    guide.run_only("hasys init", answers="y\ny")
    guide.run_only("hasys join")
    return router


def create_shop(servers: Servers, *, setup: str = "", profile: str = "default") -> None:
    """Create the pair, and protect a shop with nginx, PHP-FPM and MariaDB. ``setup`` runs on n1 before that."""
    create_pair(servers, SHOP_SOFTWARE, _SHOP_DIRECTORIES, profile=profile)
    servers["n1"].run(f"set -e\n{SHOP.setup}\n{setup}\nsystemctl restart nginx mariadb")
    run(servers, "n1", "hasys protect --group shop --address 192.0.2.100 --yes")
    servers.wait_redundant("shop")
