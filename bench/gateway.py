"""Measure power losses on two nodes behind a Linux router, under the policy ``gateway``.

    python -m bench.gateway [--runs N] [--profile NAME...] [--service NAME...] [--victim active|standby]

Requires root. The exit status is 1 if an acknowledged write was lost or two nodes held an address. See bench/README.md.
"""

import argparse
import os
import statistics
import sys
import time
from dataclasses import dataclass, field

from bench.failover import quantile
from hasys.lab.lab import missing
from tests.support.lab.gateway_services import (
    AddressService,
    DatabaseService,
    DirectoryService,
    GatewayServices,
    Service,
)
from tests.support.lab.instrumented import Lab

SERVICES: dict[str, type[Service]] = {
    "address": AddressService,
    "directory": DirectoryService,
    "postgresql": DatabaseService,
}


@dataclass
class Series:
    """The results of all power losses of one service. Times are in seconds."""

    address_outages: list[float] = field(default_factory=list)
    client_outages: list[float] = field(default_factory=list)
    acknowledged: int = 0
    lost: set[int] = field(default_factory=set)
    overlaps: int = 0
    """The number of periods in which both nodes held the address."""


def measure(kind: type[Service], profile: str, runs: int, victim: str) -> Series:
    """Cut the power of the Active or the Standby ``runs`` times, each time when a failover is possible."""
    series = Series()
    with Lab() as lab:
        pair = GatewayServices(lab, [kind], profile)
        (service,) = pair.services
        probe, watch = lab.probe(service.address), lab.watch([service.address], pair.cluster.nodes)
        for run in range(1, runs + 1):
            active, standby = pair.settle()
            probe.wait_answer(10)
            began = time.monotonic()
            lab.power_off(active if victim == "active" else standby)
            pair.wait_for_answers()
            probe.wait_answer(10)
            series.address_outages.append(probe.outage(began).longest)
            series.client_outages.append(service.client.outage(began).longest)
            series.lost |= service.missing(standby if victim == "active" else active)
            print(
                f"{run}/{runs}: address {series.address_outages[-1]:.2f} s, client {series.client_outages[-1]:.2f} s, "
                f"lost {len(series.lost)}",
                file=sys.stderr,
            )
            pair.settle()
            series.overlaps += len(watch.overlaps(began))
        series.acknowledged = len(service.acknowledged())
    return series


def _format_outages(outages: list[float]) -> str:
    return " / ".join(f"{value:.2f}" for value in (statistics.median(outages), quantile(outages, 0.95), max(outages)))


def main() -> int:
    """Run the benchmark and print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=100, help="power losses for each service and profile")
    parser.add_argument("--profile", action="append", choices=("fast", "default"))
    parser.add_argument("--service", action="append", choices=SERVICES)
    parser.add_argument("--victim", choices=("active", "standby"), default="active", help="the node that loses power")
    options = parser.parse_args()
    if options.runs < 1:
        parser.error("--runs must be at least 1")
    if unmet := missing():
        parser.error(unmet)
    print("Outages are the median / 95th percentile / maximum, in seconds.\n")
    print("| Profile | Service | Runs | Address | Client | Acknowledged | Lost | Two holders | Load |")
    print("|---|---|--:|--:|--:|--:|--:|--:|--:|", flush=True)
    has_failed = False
    for profile in options.profile or ("fast", "default"):
        for name in options.service or SERVICES:
            series = measure(SERVICES[name], profile, options.runs, options.victim)
            outages = f"{_format_outages(series.address_outages)} | {_format_outages(series.client_outages)}"
            counts = f"{series.acknowledged} | {len(series.lost)} | {series.overlaps} | {os.getloadavg()[1]:.1f}"
            print(f"| {profile} | {name} | {options.runs} | {outages} | {counts} |", flush=True)
            has_failed |= bool(series.lost or series.overlaps)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
