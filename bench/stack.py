"""Measure how long a web shop with nginx, PHP-FPM and MariaDB is down after a power loss.

    python -m bench.stack [--runs N] [--timelines]

Requires root, mmdebstrap and a .deb in dist/, whose code is replaced by that of the checkout. The cluster has a witness
and the default profile. The control is the same server before its protection: its three services are killed and started
again at once, so it shows the part of the outage that belongs to the application.
"""

from __future__ import annotations

import argparse
import itertools
import statistics
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from bench.failover import PHASE_STEP_SECONDS
from hasys.lab.shell import in_netns, until
from tests import ROOT
from tests.e2e.applications.office import VIP, Office, open_office
from tests.e2e.applications.shop import SHOP
from tests.e2e.manual.images import Images
from tests.e2e.manual.servers import ADDRESSES

UNITS = "mariadb php8.2-fpm nginx"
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
            with connection.sock as socket:
                socket.settimeout(10)
                connection.request("GET", path)
                return connection.getresponse().read().decode()
        return ""

    def measure(self, address: str, fault: Callable[[], object]) -> float:
        """Return the seconds from the start of a fault until the shop answers with all its data."""
        order = next(self._orders)
        expected = f"orders={order} uploads={order} invoices={order}"
        page = self.get(address, f"/?add={order}")
        assert expected in page, page
        time.sleep(order * PHASE_STEP_SECONDS % 1)
        start = time.monotonic()
        fault()
        until(lambda: expected in self.get(address), 120, expected, every=0.02)
        return time.monotonic() - start


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=6)
    parser.add_argument("--timelines", action="store_true", help="also print the steps of each failover")
    options = parser.parse_args()
    package = max((ROOT / "dist").glob("hasys_*.deb"), key=lambda path: path.stat().st_mtime)
    with (
        tempfile.TemporaryDirectory() as checkout,
        open_office(Images(package, Path(checkout)), SHOP, cluster="witness") as office,
    ):
        customer = Customer(office)
        crash = f"systemctl kill -s KILL {UNITS}; systemctl reset-failed; systemctl restart --no-block {UNITS}"
        plain, protected = [], []
        for _ in range(options.runs):
            plain.append(customer.measure(ADDRESSES["n1"], lambda: office["n1"].run(crash)))
            office["n1"].run(f"systemctl start {UNITS}")
        office.sh("n1", f"hasys protect {UNITS} --group shop --address {VIP} --yes")
        for _ in range(options.runs):
            office.wait_redundant("shop")
            active = office[customer.get(VIP).split()[0].removeprefix("host=")]
            protected.append(customer.measure(VIP, active.power_off))
            active.power_on()
        if options.timelines:
            office.sh("w", "hasys history shop", check=False)
    for name, times in (("plain server, restart", plain), ("hasys, power loss", protected)):
        print(f"{name}: median {statistics.median(times):.2f} s, {min(times):.2f} to {max(times):.2f} s")
    print(f"ratio: {statistics.median(protected) / statistics.median(plain):.2f}")


if __name__ == "__main__":
    main()
