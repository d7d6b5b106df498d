"""Repeatedly drop all traffic of a member, as soon as the status reports that the group is redundant.

Run it as root: ``python -m tests.e2e.randomized.silences [--times 100] [--profile fast] [--labs 2]``. The target is the
Active, and every third time the leader. Every drop after the first therefore follows closely on another fault. The
outage that the client sees must not exceed the failover bound in the preceding status.
"""

import argparse
import statistics
import sys
import time

from hasys.api.schema.protobuf_time_conversion import parse_duration, seconds
from hasys.lab.cluster import address_manifest, group_manifest, group_of, is_ready, runs
from hasys.lab.feed import Status
from hasys.lab.lab import missing
from tests.support.lab.environment import GROUP, VIP, pause
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.parallel import print_line, run_in_parallel

RECOVERY_TIMEOUT_SECONDS = 60.0
"""The time within which the group must be redundant again after the network is healed."""


def main() -> int:
    parser = argparse.ArgumentParser(
        description="A silent drop, healed; as soon as status says redundant the next one."
    )
    parser.add_argument("--times", type=int, default=100)
    parser.add_argument("--profile", default="default", choices=("default", "fast"))
    parser.add_argument("--silence", type=float, default=1.0, help="seconds that a drop lasts")
    parser.add_argument("--labs", type=int, default=1, help="clusters at the same time")
    options = parser.parse_args()
    if unmet := missing():
        parser.error(unmet)
    if options.labs > 1:
        return run_in_parallel("tests.e2e.randomized.silences", options.labs, options.times)
    return 1 if run_drops(options.times, options.profile, options.silence) else 0


def run_drops(times: int, profile: str, duration: float) -> int:
    """Run the drops, and return the number of outages that exceeded the bound in the status."""
    with Lab() as lab:
        cluster = Cluster(lab, profile=profile)
        cluster.start()
        cluster.wait_ready()
        cluster.apply(group_manifest(GROUP) + address_manifest(f"{VIP}/24"))
        probe, watch = lab.probe(VIP), lab.watch([VIP], cluster.nodes)
        probe.wait_answer(10)
        outages, late, healed_at = [], 0, time.monotonic()
        for number in range(1, times + 1):
            status = cluster.wait(
                is_redundant, RECOVERY_TIMEOUT_SECONDS, "every member to be ready and the group to be redundant"
            )
            group, leader = group_of(status, GROUP), status["cluster"]["leader"]
            target = leader if number % 3 == 0 else group["active"]
            dropped_at = time.monotonic()
            since_heal = dropped_at - healed_at
            cluster.machine(target).drop()
            pause(duration)
            lab.heal()
            healed_at = time.monotonic()
            probe.wait_answer(10)
            outage, bound = probe.outage(dropped_at), seconds(parse_duration(group["failoverBound"]))
            outages.append(outage.longest)
            warning = "" if outage.felt <= bound else f"  LATE: status said {group['failoverBound']}"
            late += bool(warning)
            print_line(
                f"{number:4}  after {since_heal:4.1f} s {target} dropped, active {group['active']}, leader {leader}:"
                f" {outage.longest * 1000:4.0f} ms{warning}"
            )
            if warning:
                print_line("\n".join(cluster.hasys("events", "--history", GROUP).splitlines()[-12:]))
        watch.assert_never_two()
    print_line(
        f"{len(outages)} drops: median {statistics.median(outages) * 1000:.0f} ms, {late} later than status said"
    )
    return late


def is_redundant(status: Status) -> bool:
    """Return whether every member is ready and the group would survive the loss of its Active."""
    return is_ready(status) and runs(status, GROUP) and bool(group_of(status, GROUP)["redundant"])


if __name__ == "__main__":
    sys.exit(main())
