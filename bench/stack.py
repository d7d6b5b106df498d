"""Measure how long a web shop with nginx, PHP-FPM and MariaDB is down after a power loss.

    python -m bench.stack [--witness] [--runs N] [--timelines]

Requires root, mmdebstrap and a .deb in dist/, whose code is replaced by that of the checkout. The cluster has the
default profile, and two servers under the policy ``gateway`` unless a witness is requested. A second group has only an
address and fails over at the same time, so it shows the part of the outage that belongs to the takeover. The control is
the same server before its protection: its three services are killed and started again at once, so it shows the part
that belongs to the application.
"""

import argparse
import itertools
import socket
import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from bench.failover import PHASE_STEP_SECONDS
from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.shell import in_netns, until
from tests import ROOT
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.applications.shop import SHOP, SHOP_PACKAGES
from tests.e2e.manual.images import Images
from tests.e2e.manual.servers import ADDRESSES

UNITS = "mariadb php8.2-fpm nginx"
BARE_VIP = "192.0.2.126"
"""The address of the second group."""
SSH_PORT = 22
CONNECT_SECONDS = 0.05
"""A client that gives up this soon does not add TCP's retransmission delays to the result."""


class Customer:
    """Places an order before each fault, and waits until the shop shows it again."""

    def __init__(self, office: Office) -> None:
        self._netns = office.lab.client.netns
        self._orders = itertools.count(1)

    def get(self, address: str, path: str = "/") -> str:
        """Return a page, or "" if there is no response."""
        connection = HTTPConnection(address, timeout=CONNECT_SECONDS)
        with suppress(OSError, HTTPException):
            in_netns(self._netns, connection.connect)
            with connection.sock as stream:
                stream.settimeout(10)
                connection.request("GET", path)
                return connection.getresponse().read().decode()
        return ""

    def is_reachable(self, address: str) -> bool:
        with suppress(OSError):
            in_netns(self._netns, lambda: socket.create_connection((address, SSH_PORT), CONNECT_SECONDS)).close()
            return True
        return False

    def measure(self, address: str, bare_address: str, fault: Callable[[], object]) -> tuple[float, float]:
        """Return the seconds from the start of a fault until the shop has all its data, and the bare address works."""
        order = next(self._orders)
        expected = f"orders={order} uploads={order} invoices={order}"
        page = self.get(address, f"/?add={order}")
        assert expected in page, page
        time.sleep(order * PHASE_STEP_SECONDS % 1)
        start = time.monotonic()
        fault()

        def wait(condition: Callable[[], bool], description: str) -> float:
            until(condition, 120, description, every=0.02)
            return time.monotonic() - start

        with ThreadPoolExecutor() as pool:
            takeover = pool.submit(wait, lambda: self.is_reachable(bare_address), bare_address)
            return wait(lambda: expected in self.get(address), expected), takeover.result()


def protect(office: Office) -> None:
    """Create the shop's group and the second group."""
    office.sh("n1", f"hasys protect {UNITS} --group shop --address {VIP} --yes")
    office.write("n1", "bare.yaml", group_manifest("bare") + address_manifest(f"{BARE_VIP}/24", "bare-ip", "bare"))
    office.sh("n1", "hasys apply -f bare.yaml")


def cut_power(office: Office, customer: Customer) -> tuple[float, float]:
    """Cut the power of the Active once, and return the result of :meth:`Customer.measure`."""
    name = office.wait_redundant("shop")["active"]
    assert office.wait_redundant("bare")["active"] == name, "both groups must fail over"
    result = customer.measure(VIP, BARE_VIP, office[name].power_off)
    office[name].power_on()
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--witness", action="store_true", help="add a witness instead of using the policy gateway")
    parser.add_argument("--runs", type=int, default=6)
    parser.add_argument("--timelines", action="store_true", help="also print the steps of each failover")
    options = parser.parse_args()
    package = max((ROOT / "dist").glob("hasys_*.deb"), key=lambda path: path.stat().st_mtime)
    cluster = "witness" if options.witness else "pair"
    with (
        tempfile.TemporaryDirectory() as checkout,
        open_office(
            Images(package, Path(checkout)), SHOP, second=SHOP_PACKAGES, cluster=cluster, profile="default"
        ) as office,
    ):
        customer = Customer(office)
        crash = f"systemctl kill -s KILL {UNITS}; systemctl reset-failed; systemctl restart --no-block {UNITS}"
        plain = []
        for _ in range(options.runs):
            plain.append(customer.measure(ADDRESSES["n1"], ADDRESSES["n1"], lambda: office["n1"].run(crash))[0])
            office["n1"].run(f"systemctl start {UNITS}")
        protect(office)
        results = [cut_power(office, customer) for _ in range(options.runs)]
        if options.timelines:
            office.sh("n1", "hasys events --history shop", check=False)
    for name, times in (
        ("plain server, restart", plain),
        ("power loss, address", [takeover for _, takeover in results]),
        ("power loss, shop", [shop for shop, _ in results]),
        ("power loss, shop after the address", [shop - takeover for shop, takeover in results]),
    ):
        print(f"{name}: median {statistics.median(times):.2f} s, {min(times):.2f} to {max(times):.2f} s")


if __name__ == "__main__":
    main()
