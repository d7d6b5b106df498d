"""Measure the resource use of each process of an idle cluster.

    python -m bench.idle [--seconds 60] [--directory] [--telemetry] [--floor] [--json FILE]

Requires root. The lab has two nodes, a witness and one group with one virtual IP, and no client watches the cluster.
With ``--directory``, the group also has a replicated directory, and its Active is made the leader. With
``--telemetry``, each node exports metrics, which are scraped every 15 s. With ``--floor``, the same measurement then
runs on bare Python processes that only exchange the same messages (``bench.idle_floor``).

CPU time (user and system) is read from /proc for each process, so other load on the machine affects it only through
colder caches. The three memory columns differ in how they count a page that several processes share:

- Resident memory counts it once for each process.
- Proportional memory divides it among all processes of this host, including those of the lab's other machines.
- Distinct memory counts it once for each machine. A server of its own needs this much.
"""

import argparse
import compileall
import json
import mmap
import os
import sys
import time
from array import array
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

import hasys
from bench.failover import describe_host, format_table
from bench.idle_floor import running_floor
from hasys.lab.cluster import Cluster, address_manifest, group_manifest
from hasys.lab.lab import Lab, missing

ROLES = ("node", "witness", "store", "guard", "agent", "hasys.directories", "telemetry")
DIRECTORY_MANIFEST = """---
apiVersion: hasys/v1
kind: ReplicatedDirectory
metadata: {name: data, group: web}
spec: {path: /srv/data}
"""
DIRECTORY_SCRIPT = '[ -d /srv/data ] || mount --bind "$0/$(hostname)" /srv; mkdir -p /srv/data; exec "$@"'
"""Gives a machine its own /srv below the directory in ``$0``, and then runs its supervisor."""
SCRAPE_INTERVAL_SECONDS = 15.0
"""The time between two scrapes of the Prometheus endpoint."""
SCRAPE_SCRIPT = "import sys, urllib.request; urllib.request.urlopen(sys.argv[1], timeout=10).read()"
SETTLE_SECONDS = 10.0
"""The time to wait after the cluster is stable, while connections are retried and caches fill."""
_PAGE_PRESENT, _FRAME_MASK = 1 << 63, (1 << 55) - 1
"""The parts of an entry in /proc/PID/pagemap."""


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
    distinct_mb: float
    """The resident memory that the process does not share with an earlier process of its machine."""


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


def resident_frames(pid: int) -> set[int]:
    """Return the numbers of the physical pages that a process has mapped."""
    frames: set[int] = set()
    with open(f"/proc/{pid}/pagemap", "rb", buffering=0) as pagemap:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            addresses, permissions = line.split()[:2]
            if "r" in permissions:
                first, end = (int(address, 16) // mmap.PAGESIZE for address in addresses.split("-"))
                entries = array("Q", os.pread(pagemap.fileno(), 8 * (end - first), 8 * first))
                frames.update(entry & _FRAME_MASK for entry in entries if entry & _PAGE_PRESENT)
    return frames


def measure_processes(cluster: Cluster, seconds: float, scraped: Sequence[str] = ()) -> list[ProcessCost]:
    """Return the cost of every process of every member, while scraping the members in ``scraped``."""

    def scrape() -> None:
        for name in scraped:
            url = f"http://{cluster.machine(name).address()}:7414/metrics"
            cluster.lab.client.run(sys.executable, "-c", SCRAPE_SCRIPT, url)

    pids = [
        (name, role, pid) for name in cluster.members for role in ROLES for pid in cluster.machine(name).processes(role)
    ]
    return measure_pids(pids, seconds, scrape)


def measure_floor(seconds: float) -> list[ProcessCost]:
    with running_floor() as pids:
        time.sleep(SETTLE_SECONDS / 2)
        return measure_pids([("floor", role, pid) for role, pid in pids.items()], seconds)


def measure_pids(
    pids: Sequence[tuple[str, str, int]], seconds: float, scrape: Callable[[], None] = lambda: None
) -> list[ProcessCost]:
    """Return the cost of each process, which is given by its machine, its role and its pid."""
    before = {pid: (cpu_ticks(pid), count_wakeups(pid)) for _, _, pid in pids}
    start = time.monotonic()
    while (remaining := start + seconds - time.monotonic()) > 0:
        scrape()
        time.sleep(min(remaining, SCRAPE_INTERVAL_SECONDS))
    elapsed = time.monotonic() - start
    after = {pid: (cpu_ticks(pid), count_wakeups(pid)) for _, _, pid in pids}
    costs, counted = [], {name: set[int]() for name, _, _ in pids}
    for name, role, pid in pids:
        ticks, wakeups = (end - begin for begin, end in zip(before[pid], after[pid], strict=True))
        frames = resident_frames(pid) - counted[name]
        counted[name] |= frames
        cpu_percent, distinct = 100 * ticks / os.sysconf("SC_CLK_TCK") / elapsed, len(frames) * mmap.PAGESIZE / 2**20
        costs.append(ProcessCost(name, role, cpu_percent, *memory_mib(pid), wakeups / elapsed, distinct))
    return costs


def main() -> int:
    """Parse the command line, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(description="What an idle cluster costs.")
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--directory", action="store_true")
    parser.add_argument("--telemetry", action="store_true")
    parser.add_argument("--floor", action="store_true")
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    missing_requirement = missing()
    if missing_requirement:
        print(f"bench/idle {missing_requirement}", file=sys.stderr)
        return 1
    host = describe_host()
    compileall.compile_dir(Path(hasys.__file__).parent, quiet=2)  # An installed package has its bytecode.
    with Lab() as lab:
        cluster = Cluster(lab)
        exporting = cluster.nodes if options.telemetry else ()
        for name in exporting:
            with (cluster.folder / name / "node.yaml").open("a") as file:
                file.write("telemetry: {prometheus: {}}\n")
        cluster.start(prefix=("sh", "-ec", DIRECTORY_SCRIPT, str(lab.record.data)) if options.directory else ())
        cluster.wait_ready()
        manifest = group_manifest() + address_manifest("10.77.0.100/24")
        cluster.apply(manifest + (DIRECTORY_MANIFEST if options.directory else ""))
        active = cluster.wait_redundant("web")
        if options.directory:
            cluster.make_leader(active, "web")
        cluster.feed.close()
        time.sleep(SETTLE_SECONDS)
        leader = cluster.status()["cluster"]["leader"]
        costs = measure_processes(cluster, options.seconds, exporting)
    if options.floor:
        costs += measure_floor(options.seconds)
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
            sum(c.distinct_mb for c in machine_costs),
        )
        rows += [
            [c.machine, c.role, f"{c.cpu_percent:.2f} %", f"{c.resident_mb:.0f} MB", f"{c.proportional_mb:.0f} MB",
             f"{c.distinct_mb:.0f} MB", f"{c.wakes_per_second:.0f}"]
            for c in (*machine_costs, total)
        ]  # fmt: skip
    print(format_table(("machine", "process", "of one core", "resident", "proportional", "distinct", "wakes/s"), rows))
    if options.json:
        options.json.write_text(json.dumps({"machine": host, "costs": [asdict(c) for c in costs]}, indent=1) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
