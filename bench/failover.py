"""Measure the outage of a virtual IP after a fault, and check whether two machines ever held it.

    python -m bench.failover [--runs N] [--product NAME...] [--json FILE]

Requires root. The benchmark compares hasys with keepalived and Pacemaker in the same run. See bench/README.md.
"""

import argparse
import json
import os
import platform
import statistics
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

from bench.failover_products import VIP, FailoverProduct, Hasys, HasysOnEtcd, Keepalived, Pacemaker
from hasys.lab.lab import Lab, missing
from tests.support.lab.etcd_cluster import EtcdLab

PRODUCTS: dict[str, Callable[[Lab, Sequence[str]], FailoverProduct]] = {
    "hasys": lambda lab, timing: Hasys(lab, timing=timing),
    "hasys-fast": lambda lab, timing: Hasys(lab, "fast", timing),
    "hasys-fastest": lambda lab, timing: Hasys(lab, "fastest", timing),
    "hasys-wan": lambda lab, timing: Hasys(lab, "wan", timing),
    "hasys-systemd": lambda lab, timing: Hasys(lab, timing=timing, systemd=True),
    "hasys-fast-systemd": lambda lab, timing: Hasys(lab, "fast", timing, systemd=True),
    "hasys-etcd": lambda lab, _: HasysOnEtcd(lab),
    "keepalived-1s": lambda lab, _: Keepalived(lab, 1.0),
    "keepalived-0.1s": lambda lab, _: Keepalived(lab, 0.1),
    "pacemaker": lambda lab, _: Pacemaker(lab, None),
    "pacemaker-1000": lambda lab, _: Pacemaker(lab, 1000),
}
DEFAULT_PRODUCTS = ("hasys", "keepalived-1s", "keepalived-0.1s", "pacemaker", "pacemaker-1000")

OBSERVE_SECONDS = 0.5
"""How long observation continues after service has returned, so that a late second holder is detected."""
OBSERVE_AFTER_KILL_SECONDS = 2.0
"""How long observation continues after a process is killed.

Clients should not notice the kill at all. The time is long enough for a restart to go wrong.
"""
PHASE_STEP_SECONDS = 0.618
"""Each fault comes this much later than the one before, modulo one second.

The outage depends on the time since the last heartbeat. Without the delay, most runs would hit the same part of the
cycle.
"""
IDLE_SECONDS = 10.0
"""The period over which the idle cost is measured."""


@dataclass
class Series:
    """The results of all runs of one fault on one product.

    Times are in seconds. The field names are keys of the JSON output.
    """

    product: str
    fault: str
    outages: list[float] = field(default_factory=list)
    lost: list[int] = field(default_factory=list)
    overlaps: list[float] = field(default_factory=list)
    """The duration of each period with two holders."""
    blind: float = 0.0
    """The longest stall of the probe or the observer in any run. Shorter times cannot be resolved."""

    def table_row(self) -> list[str]:
        worst = max(self.overlaps, default=0.0)
        overlap_text = f"{len(self.overlaps)} (longest {_format_ms(worst)})" if self.overlaps else "0"
        outages = self.outages
        stats = (statistics.median(outages), quantile(outages, 0.95), quantile(outages, 0.99), max(outages))
        return [
            self.product,
            self.fault,
            str(len(outages)),
            *map(_format_ms, stats),
            overlap_text,
            _format_ms(self.blind),
        ]


@dataclass(frozen=True)
class IdleCost:
    """The resource use of one idle machine. The field names are keys of the JSON output."""

    product: str
    machine: str
    cpu_percent: float
    """CPU use as a percentage of one core."""
    resident_mb: float
    proportional_mb: float


def quantile(values: Sequence[float], q: float) -> float:
    """Return the smallest value that at least the fraction ``q`` of all values do not exceed (nearest rank)."""
    ordered = sorted(values)
    return ordered[max(0, -(-len(ordered) * round(q * 100) // 100) - 1)]


def measure(product: FailoverProduct, fault: str, runs: int) -> Series:
    """Inject a fault ``runs`` times, each time from a stable state, and return the results."""
    series = Series(product.name, fault)
    for i in range(runs):
        active = product.stabilize()
        time.sleep(i * PHASE_STEP_SECONDS % 1)
        start = time.monotonic()
        product.inject_fault(fault, active)
        injected_at = time.monotonic()
        product.probe.wait_answer(60, since=injected_at)
        watch_until = time.monotonic() + (OBSERVE_AFTER_KILL_SECONDS if fault.startswith("kill") else OBSERVE_SECONDS)
        time.sleep(max(0.0, watch_until - time.monotonic()))
        outage = product.probe.outage(start)
        overlaps = product.watch.overlaps(since=start)
        series.outages.append(outage.longest)
        series.lost.append(outage.lost)
        series.overlaps += [o.end - o.start for o in overlaps]
        observer_stall = max((b - a for a, b in product.watch.dark(since=start)), default=0.0)
        series.blind = max(series.blind, outage.blind, observer_stall)
        note = f"  TWO HOLDERS: {'; '.join(map(str, overlaps))}" if overlaps else ""
        print(
            f"{product.name}: {fault} {i + 1}/{runs}: {_format_ms(outage.longest)},"
            f" blind {_format_ms(outage.blind)}{note}",
            file=sys.stderr,
        )
    return series


def ratio_rows(series: Sequence[Series]) -> list[list[str]]:
    """Return table rows that give each median outage as a multiple of the first product's median."""
    baseline = {s.fault: statistics.median(s.outages) for s in series if s.product == series[0].product}
    others = [s for s in series if s.product != series[0].product and s.fault in baseline]
    return [[s.product, s.fault, f"{statistics.median(s.outages) / baseline[s.fault]:.2f}"] for s in others]


def measure_idle_cost(product: FailoverProduct) -> list[IdleCost]:
    """Return the CPU and memory use of each machine while the cluster is idle."""
    product.stabilize()
    names = [n for n in product.lab.machines if n in ("n1", "n2", "w")]
    before = {n: product.lab.machines[n].usage() for n in names}
    start = time.monotonic()
    time.sleep(IDLE_SECONDS)
    elapsed = time.monotonic() - start
    costs = []
    for n in names:
        after = product.lab.machines[n].usage()
        cpu_percent = 100 * (after.cpu - before[n].cpu) / elapsed
        costs.append(IdleCost(product.name, n, cpu_percent, after.resident / 2**20, after.proportional / 2**20))
    return costs


def describe_host() -> str:
    """Return a one-line description of the hardware, software and current load of this machine."""
    model = "unknown processor"
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            model = line.partition(":")[2].strip()
            break
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    load = os.getloadavg()[0]
    return (
        f"{os.cpu_count()} x {model}, {memory:.0f} GiB, Linux {platform.release()}, "
        f"Python {platform.python_version()}, load at the start {load:.1f}"
    )


def format_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Format a plain-text table. The first two columns are left-aligned and the others right-aligned."""
    widths = [max(len(r[i]) for r in (header, *rows)) for i in range(len(header))]
    return "\n".join(
        "  ".join(c.ljust(w) if i < 2 else c.rjust(w) for i, (c, w) in enumerate(zip(r, widths, strict=True))).rstrip()
        for r in (header, *rows)
    )


def _format_ms(seconds: float) -> str:
    return f"{seconds * 1000:.0f} ms"


def main() -> int:
    """Run the benchmark and print the results. Return 1 if hasys ever had two holders."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=10, help="how often each fault (default 10)")
    parser.add_argument(
        "--product", action="append", choices=sorted(PRODUCTS), help=f"default: {', '.join(DEFAULT_PRODUCTS)}"
    )
    parser.add_argument("--fault", action="append", help="only these faults")
    parser.add_argument("--json", type=Path, help="also write everything there")
    parser.add_argument("--timing", action="append", default=[], metavar="FIGURE=TIME", help="hasys: as ttl=400ms")
    options = parser.parse_args()
    missing_requirement = missing()
    if missing_requirement:
        print(f"bench/failover {missing_requirement}", file=sys.stderr)
        return 1
    host = describe_host()
    print(host)
    series: list[Series] = []
    costs: list[IdleCost] = []
    for name in options.product or DEFAULT_PRODUCTS:
        with EtcdLab() if name == "hasys-etcd" else Lab() as lab:
            product = PRODUCTS[name](lab, options.timing)
            costs += measure_idle_cost(product)
            series += [
                measure(product, f, options.runs) for f in product.faults if f in (options.fault or product.faults)
            ]
    header = ("product", "fault", "runs", "median", "p95", "p99", "worst", "two holders", "blind")
    print(f"\nOutage of {VIP} as the client saw it\n" + format_table(header, [s.table_row() for s in series]))
    if comparison := ratio_rows(series):
        print(
            f"\nMedians beside those of {series[0].product}\n" + format_table(("product", "fault", "ratio"), comparison)
        )
    rows = [
        [c.product, c.machine, f"{c.cpu_percent:.1f} %", f"{c.resident_mb:.0f} MB", f"{c.proportional_mb:.0f} MB"]
        for c in costs
    ]
    print("\nCost at rest\n" + format_table(("product", "machine", "of one core", "resident", "proportional"), rows))
    if options.json:
        results = {"machine": host, "series": [asdict(s) for s in series], "costs": [asdict(c) for c in costs]}
        options.json.write_text(json.dumps(results, indent=1) + "\n")
    return 1 if any(s.overlaps for s in series if s.product.startswith("hasys")) else 0


if __name__ == "__main__":
    sys.exit(main())
