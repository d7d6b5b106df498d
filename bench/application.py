"""Measure how quickly a killed application is restarted in place and how quickly it fails over.

    python -m bench.application [--runs 20] [--json FILE]

Requires root. ``measure_restarts`` is the time from SIGKILL until the new process exists, taken from the kernel's
process start time, which has a resolution of 10 ms. ``measure_failovers`` is the time from SIGKILL on a machine where
every further start fails until the process exists on the other node. The default restart policy applies: three restarts
in place, the first immediately and the others 0.5 s apart.
"""

import argparse
import json
import os
import statistics
import sys
import time
from pathlib import Path

from bench.failover import describe_host, format_table, quantile
from hasys.lab.cluster import Cluster, address_manifest, application_manifest, group_manifest
from hasys.lab.lab import Lab, missing
from hasys.lab.shell import until
from hasys.linux.procfs import started_at

SLEEP_COMMAND = "sleep 86399"
PROGRAM = ("sh", "-c", f"test ! -e /run/broken && exec {SLEEP_COMMAND}")
RESTARTS_PER_FAILOVER = 3
"""One failover is measured for this many in-place restarts, because a failover takes several seconds."""


def process_start_time(pid: int) -> float:
    """Return the start time of a process on the monotonic clock."""
    ticks = started_at(pid)
    assert ticks is not None, "it runs"
    suspended = time.clock_gettime(time.CLOCK_BOOTTIME) - time.monotonic()
    return ticks / os.sysconf("SC_CLK_TCK") - suspended


def kill_and_time_restart(cluster: Cluster, victim: str, target_name: str) -> float:
    """Kill the application on ``victim`` and return the seconds until it exists on ``target_name``.

    The two can be the same machine.
    """
    machine, target = cluster.machine(victim), cluster.machine(target_name)
    old_pids = set(target.processes("86399"))
    killed_at = time.monotonic()
    machine.kill("86399")
    until(lambda: set(target.processes("86399")) - old_pids, 60, f"the program on {target_name}")
    return process_start_time(min(set(target.processes("86399")) - old_pids)) - killed_at


def measure_restarts(cluster: Cluster, runs: int) -> list[float]:
    """Return the duration in seconds of ``runs`` in-place restarts.

    A switchover follows each run, so that every restart is the first of its assignment. Later restarts are delayed, and
    too many cause a failover.
    """
    durations = []
    for _ in range(runs):
        active = cluster.wait_redundant("web")
        durations.append(kill_and_time_restart(cluster, active, active))
        cluster.wait_running("web", active=active)
        cluster.hasys("switchover", "web")
    return durations


def measure_failovers(cluster: Cluster, runs: int) -> list[float]:
    """Return the duration in seconds of ``runs`` failovers, each after all in-place restarts have failed."""
    durations = []
    for _ in range(runs):
        active = cluster.wait_redundant("web")
        standby = "n2" if active == "n1" else "n1"
        cluster.machine(active).run("touch", "/run/broken")
        durations.append(kill_and_time_restart(cluster, active, standby))
        cluster.machine(active).run("rm", "/run/broken")
        cluster.wait_running("web", active=standby)
        cluster.hasys("retry", "web")
        cluster.hasys("switchover", "web", "--to", active)  # clears the recorded failure
        cluster.wait_running("web", active=active)
    return durations


def main() -> int:
    """Parse the command line, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(description="How soon an application that died runs again.")
    parser.add_argument("--runs", type=int, default=20)
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    missing_requirement = missing()
    if missing_requirement:
        print(f"bench/application {missing_requirement}", file=sys.stderr)
        return 1
    host = describe_host()
    with Lab() as lab:
        cluster = Cluster(lab)
        cluster.start()
        cluster.wait_ready()
        cluster.apply(group_manifest() + address_manifest("10.77.0.100/24") + application_manifest(PROGRAM))
        results = {
            "again": measure_restarts(cluster, options.runs),
            "elsewhere": measure_failovers(cluster, options.runs // RESTARTS_PER_FAILOVER),
        }
    print(host)
    rows = []
    for name, times in results.items():
        stats = (statistics.median(times), quantile(times, 0.95), max(times))
        rows.append([name, "", str(len(times)), *(f"{t * 1000:.0f} ms" for t in stats)])
    print(format_table(("what", "", "runs", "median", "p95", "worst"), rows))
    if options.json:
        options.json.write_text(json.dumps({"machine": host, **results}, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
