"""Measure the resource use of each process of an idle cluster.

    python -m bench.idle [--seconds 60] [--telemetry] [--json FILE]

Requires root. The lab has two nodes, a witness and one group with one virtual IP, and no client watches the cluster.
With ``--telemetry``, each node exports metrics, which are scraped every 15 s.

CPU time (user and system) is read from /proc for each process, so other load on the machine affects it only through
colder caches. Proportional memory counts shared pages once.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from bench.failover import describe_host, format_table
from hasys.lab.cluster import Cluster, address_manifest, group_manifest
from hasys.lab.lab import Lab, missing

ROLES = ("node", "witness", "store", "guard", "agent", "telemetry")
SCRAPE_INTERVAL_SECONDS = 15.0
"""The time between two scrapes of the Prometheus endpoint."""
SCRAPE_SCRIPT = "import sys, urllib.request; urllib.request.urlopen(sys.argv[1], timeout=10).read()"
SETTLE_SECONDS = 10.0
"""The time to wait after the cluster is stable, while connections are retried and caches fill."""


@dataclass(frozen=True)
class ProcessCost:
    """The resource use of one process during the measurement. The field names are keys of the JSON output."""

    machine: str
    role: str
    cpu_percent: float
    """CPU use as a percentage of one core."""
    resident_mb: float
    proportional_mb: float
    wakes_per_second: float
    """The rate of voluntary context switches, summed over all threads."""


def cpu_ticks(pid: int) -> int:
    """Return the CPU time that a process has used so far, in clock ticks."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
    return int(fields[11]) + int(fields[12])


def count_wakeups(pid: int) -> int:
    """Return the number of voluntary context switches of a process so far."""
    return sum(
        int(line.split()[1])
        for task in Path(f"/proc/{pid}/task").iterdir()
        for line in (task / "status").read_text().splitlines()
        if line.startswith("voluntary_ctxt_switches")
    )


def memory_mib(pid: int) -> tuple[float, float]:
    """Return the resident and the proportional set size of a process, in MiB."""
    sizes_kib = {
        key: int(rest.split()[0])
        for key, _, rest in (
            line.partition(":") for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]
        )
    }
    return sizes_kib["Rss"] / 1024, sizes_kib["Pss"] / 1024


def measure_processes(cluster: Cluster, seconds: float, scraped: Sequence[str] = ()) -> list[ProcessCost]:
    """Return the cost of every process of every member, while scraping the members in ``scraped``."""
    pids = [
        (name, role, pid) for name in cluster.members for role in ROLES for pid in cluster.machine(name).processes(role)
    ]
    before = {pid: (cpu_ticks(pid), count_wakeups(pid)) for _, _, pid in pids}
    start = time.monotonic()
    while (remaining := start + seconds - time.monotonic()) > 0:
        for name in scraped:
            url = f"http://{cluster.machine(name).address()}:7414/metrics"
            cluster.lab.client.run(sys.executable, "-c", SCRAPE_SCRIPT, url)
        time.sleep(min(remaining, SCRAPE_INTERVAL_SECONDS))
    elapsed = time.monotonic() - start
    hertz = os.sysconf("SC_CLK_TCK")
    return [
        ProcessCost(
            name,
            role,
            100 * (cpu_ticks(pid) - before[pid][0]) / hertz / elapsed,
            *memory_mib(pid),
            (count_wakeups(pid) - before[pid][1]) / elapsed,
        )
        for name, role, pid in pids
    ]


def main() -> int:
    """Parse the command line, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(description="What an idle cluster costs.")
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--telemetry", action="store_true")
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    missing_requirement = missing()
    if missing_requirement:
        print(f"bench/idle {missing_requirement}", file=sys.stderr)
        return 1
    host = describe_host()
    with Lab() as lab:
        cluster = Cluster(lab)
        exporting = cluster.nodes if options.telemetry else ()
        for name in exporting:
            with (cluster.folder / name / "node.yaml").open("a") as file:
                file.write("telemetry: {prometheus: {}}\n")
        cluster.start()
        cluster.wait_ready()
        cluster.apply(group_manifest() + address_manifest("10.77.0.100/24"))
        active = cluster.wait_redundant("web")
        cluster.feed.close()
        time.sleep(SETTLE_SECONDS)
        leader = cluster.status()["cluster"]["leader"]
        costs = measure_processes(cluster, options.seconds, exporting)
    print(f"{host}\nActive {active}, leader {leader}, {options.seconds:g} s")
    rows = []
    for name in dict.fromkeys(c.machine for c in costs):
        machine_costs = [c for c in costs if c.machine == name]
        sums = (sum(c.cpu_percent for c in machine_costs), sum(c.resident_mb for c in machine_costs))
        total = ProcessCost(
            name,
            "together",
            *sums,
            sum(c.proportional_mb for c in machine_costs),
            sum(c.wakes_per_second for c in machine_costs),
        )
        rows += [
            [c.machine, c.role, f"{c.cpu_percent:.2f} %", f"{c.resident_mb:.0f} MB", f"{c.proportional_mb:.0f} MB",
             f"{c.wakes_per_second:.0f}"]
            for c in (*machine_costs, total)
        ]  # fmt: skip
    print(format_table(("machine", "process", "of one core", "resident", "proportional", "wakes/s"), rows))
    if options.json:
        options.json.write_text(json.dumps({"machine": host, "costs": [asdict(c) for c in costs]}, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
