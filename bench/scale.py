"""Measure how long many groups take to start, and how long half of them take to fail over.

    python -m bench.scale [--groups 32] [--json FILE]
    python -m bench.scale --failover [--groups 256] [--runs 3]

Requires root. Without ``--failover``, each group has a virtual IP, then an application with its own process, and then a
negligible delay. The time counts from the start of the apply command and includes the command's own startup.

With ``--failover``, there are three voting nodes and each group has one virtual IP. Half of the groups are Active on n1
and half on n2, and n3 is the second node of every group. n1 then loses power. The benchmark reports the time until
``hasys status`` shows the first group, and then every group, Running on a live node. The bound is the failover bound
that the status reports for a single group.
"""

import argparse
import json
import sys
import time
from datetime import datetime
from pathlib import Path

from bench.failover import describe_host
from hasys.lab.cluster import Cluster, address_manifest, application_manifest, group_manifest
from hasys.lab.feed import Status
from hasys.lab.lab import Lab, missing

TIMEOUT_SECONDS = 120.0
"""The time after which a measurement is abandoned."""


def startup_manifest(groups: int) -> str:
    """Return a manifest of groups with three resources each that alternate between n1 and n2."""
    parts = []
    for i in range(groups):
        name = f"g{i}"
        first, second = ("n1", "n2") if i % 2 == 0 else ("n2", "n1")
        parts += [
            group_manifest(name, {first: 100, second: 50}),
            address_manifest(f"10.77.0.{100 + i}/24", f"{name}-ip", name),
            application_manifest(["sleep", "100000"], f"{name}-app", name),
            f"---\napiVersion: hasys/v1\nkind: Delay\nmetadata: {{name: {name}-wait, group: {name}}}\n"
            f"spec: {{duration: 1ms, after: [{name}-app]}}\n",
        ]
    return "".join(parts)


def failover_manifest(groups: int) -> str:
    """Return a manifest of groups with one address each. Half prefer n1, half n2, and all fail over to n3."""
    parts = []
    for i in range(groups):
        name, first = f"g{i}", "n1" if i % 2 == 0 else "n2"
        parts += [
            group_manifest(name, {first: 100, "n3": 50}),
            address_manifest(f"10.79.{i // 200}.{i % 200 + 1}/32", f"{name}-ip", name),
        ]
    return "".join(parts)


def measure_failover(cluster: Cluster, groups: int) -> dict[str, float]:
    """Power off n1 and return the seconds until the first of its groups, and all of them, run on n3."""
    affected = {f"g{i}" for i in range(0, groups, 2)}

    def count_moved(status: Status) -> int:
        return sum(g["active"] == "n3" and g["phase"] == "Running" for g in status["groups"] if g["name"] in affected)

    bound = max(float(g["failoverBound"].removesuffix("s")) for g in cluster.wait_ready()["groups"])
    start = time.monotonic()
    cluster.machine("n1").power_off()
    cluster.wait(lambda s: count_moved(s) > 0, TIMEOUT_SECONDS, "the first group to run on n3")
    first = time.monotonic() - start
    cluster.wait(lambda s: count_moved(s) == len(affected), TIMEOUT_SECONDS, f"{len(affected)} groups to run on n3")
    return {"groups": len(affected), "bound": bound, "first": first, "all": time.monotonic() - start}


def format_event_timeline(cluster: Cluster) -> str:
    """Describe when each event reason of the last failover was first and last recorded.

    Times are relative to the ``NodeLost`` event.
    """
    response = json.loads(cluster.hasys("events", "--limit", "2000", "-o", "json"))
    events = response["events"] if isinstance(response, dict) else response
    lost_index = max(i for i, event in enumerate(events) if event["reason"] == "NodeLost")
    times: dict[str, list[float]] = {}
    for event in events[lost_index:]:
        when = datetime.fromisoformat(event["time"]).timestamp()
        times.setdefault(event["reason"], []).append(when)
    origin = times["NodeLost"][0]
    return "\n".join(
        f"  {reason}: {len(when)} from {min(when) - origin:.2f} s to {max(when) - origin:.2f} s"
        for reason, when in times.items()
    )


def measure_failovers(options: argparse.Namespace) -> list[dict[str, float]]:
    """Measure several failovers in a row. Between runs, n1 returns and gets its groups back."""
    results = []
    with Lab() as lab:
        cluster = Cluster(lab, nodes=("n1", "n2", "n3"), witness=None)
        cluster.start()
        cluster.wait_ready()
        start = time.monotonic()
        cluster.apply(failover_manifest(options.groups))
        cluster.wait(lambda s: count_running(s) == options.groups, TIMEOUT_SECONDS, f"{options.groups} groups to run")
        print(f"{options.groups} groups applied and running after {time.monotonic() - start:.1f} s", flush=True)
        for run in range(options.runs):
            if run:
                cluster.machine("n1").power_on()
                cluster.wait_ready()
                cluster.hasys("maintenance", "on", "--evacuate", "n3")
                cluster.wait(lambda s: count_running(s) == options.groups, TIMEOUT_SECONDS, "every group to run again")
                cluster.hasys("maintenance", "off", "--evacuate", "n3")
            results.append(measure_failover(cluster, options.groups))
            print("  ".join(f"{name} {value:.2f}" for name, value in results[-1].items()), flush=True)
            print(format_event_timeline(cluster), flush=True)
    return results


def count_running(status: Status) -> int:
    """Return the number of groups that are running with all of their resources."""
    return sum(
        group["phase"] == "Running" and all(r["state"] == "Running" for r in group["resources"])
        for group in status["groups"]
    )


def measure_startup(cluster: Cluster, groups: int) -> dict[str, float]:
    """Apply the groups and return the seconds until the apply returns and until everything runs."""
    cluster.wait_ready()
    text = startup_manifest(groups)
    start = time.monotonic()
    cluster.apply(text)
    applied = time.monotonic() - start
    cluster.wait(lambda s: count_running(s) == groups, TIMEOUT_SECONDS, f"{groups} groups to run")
    return {"groups": groups, "applied": applied, "running": time.monotonic() - start}


def main() -> int:
    """Parse the command line, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(description="How long until many groups run.")
    parser.add_argument("--groups", type=int)
    parser.add_argument("--failover", action="store_true", help="instead: a node that has half of the groups is lost")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    missing_requirement = missing()
    if missing_requirement:
        print(f"bench/scale {missing_requirement}", file=sys.stderr)
        return 1
    host = describe_host()
    print(host, flush=True)
    result: dict[str, object]
    options.groups = options.groups or (256 if options.failover else 32)
    if options.failover:
        result = {"failovers": measure_failovers(options)}
    else:
        with Lab() as lab:
            cluster = Cluster(lab)
            cluster.start()
            startup = measure_startup(cluster, options.groups)
        result = dict(startup)
        print(
            f"{options.groups} groups of 3 resources: applied after {startup['applied']:.1f} s,"
            f" all running after {startup['running']:.1f} s"
        )
    if options.json:
        options.json.write_text(json.dumps({"machine": host, **result}, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
