"""Measure the outage of an address that is announced by BGP, with BIRD and with FRR.

    python -m bench.bgp [--runs N] [--daemon NAME...] [--profile NAME]

Requires root. See bench/README.md.
"""

import argparse
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable

from hasys.lab.lab import missing
from tests.support.lab.bgp import ADDRESSES, DAEMONS, GROUP, TIMEOUT_SECONDS, BgpCluster
from tests.support.lab.instrumented import Lab

FAULTS: dict[str, Callable[[BgpCluster, str, str], object]] = {
    "switchover": lambda env, active, standby: env.cluster.hasys("switchover", GROUP),
    "partition": lambda env, active, standby: env.lab.partition([active], [standby, "w"]),
    "power loss": lambda env, active, standby: env.lab.power_off(active),
}


def measure(daemon: str, profile: str, runs: int) -> dict[tuple[str, str], list[float]]:
    """Return the client's outages in seconds, by fault and address."""
    outages = defaultdict(list)
    with Lab() as lab:
        env = BgpCluster(lab, {"n1": daemon, "n2": daemon}, profile)
        probes = {address: lab.probe(address) for address in ADDRESSES}
        for fault in [*FAULTS] * runs:
            active, standby = env.settle()
            for probe in probes.values():
                probe.wait_answer(TIMEOUT_SECONDS)
            began = time.monotonic()
            FAULTS[fault](env, active, standby)
            env.wait_for_preferred_route(standby)
            for address, probe in probes.items():
                probe.wait_answer(TIMEOUT_SECONDS)
                outages[fault, address].append(probe.outage(began).longest)
    return outages


def main() -> int:
    """Run the benchmark and print a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=3, help="runs of each fault")
    parser.add_argument("--daemon", action="append", choices=DAEMONS)
    parser.add_argument("--profile", default="default")
    options = parser.parse_args()
    if options.runs < 1:
        parser.error("--runs must be at least 1")
    if unmet := missing():
        parser.error(unmet)
    print("Outages are the median / maximum, in seconds.\n")
    print("| Daemon | Fault | IPv4 | IPv6 |\n|---|---|--:|--:|", flush=True)
    for daemon in options.daemon or DAEMONS:
        outages = measure(daemon, options.profile, options.runs)
        for fault in FAULTS:
            series = [outages[fault, address] for address in ADDRESSES]
            cells = " | ".join(f"{statistics.median(values):.2f} / {max(values):.2f}" for values in series)
            print(f"| {daemon} | {fault} | {cells} |", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
