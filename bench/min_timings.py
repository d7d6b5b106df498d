"""Find how far the timings of the ``fast`` profile can be shortened before spurious failovers occur.

    python -m bench.min_timings [--factors 1,0.8,0.6,0.5,0.4] [--runs 10] [--seconds 60] [--loads processors,disk]

Requires root. Every duration of the profile is multiplied by a factor, except ``agent_grace`` and those that the
network and the disks dictate (``rtt``, ``fsync``). Each factor gets its own cluster. The benchmark measures the idle
cost and the outage after power losses. It then overloads the machine for minutes, during which no role may change
(``tests/e2e/randomized/endurance``).
"""

from __future__ import annotations

import argparse
import statistics
import sys
import time
from dataclasses import fields

from bench.failover import describe_host, format_table
from hasys.lab.cluster import CommandFailed
from hasys.lab.lab import missing
from hasys.lab.shell import LabError
from hasys.model.timing import PROFILES, Timing, timing_settings
from tests.e2e.randomized.endurance.runner import run_load
from tests.support.lab.environment import GROUP, MANIFEST, PORT, VIP, VIP6, FailoverEnv
from tests.support.lab.instrumented import Cluster, Lab

UNSCALED_FIELDS = ("rtt", "fsync", "agent_grace")
IDLE_SECONDS = 10.0
"""The period over which the idle cost is measured."""


def scaled_timing(factor: float) -> Timing:
    """Return the ``fast`` profile with every adjustable duration multiplied, rounded to microseconds."""
    base = PROFILES["fast"]
    values = {f.name: getattr(base, f.name) for f in fields(base)}
    return Timing(
        **{name: value if name in UNSCALED_FIELDS else round(value * factor, 6) for name, value in values.items()}
    )


def format_timing(timing: Timing) -> dict[str, str]:
    """Return the timing settings as they are written in a manifest."""
    return {key: f"{value * 1000:g}ms" for key, (_, value) in timing_settings(timing).items()}


def measure(factor: float, options: argparse.Namespace) -> list[str]:
    """Measure a cluster whose timings are scaled by ``factor``, and return its table row."""
    timing = scaled_timing(factor)
    name = f"x {factor:g} (ttl {timing.ttl * 1000:.0f} ms)"
    with Lab() as lab:
        cluster = Cluster(lab, profile="fast")
        cluster.start()
        cluster.wait_ready()
        try:
            cluster.retime(format_timing(timing))
        except CommandFailed as e:
            return [name, f"refused: {e.said.strip()}"]
        cluster.apply(MANIFEST)
        cluster.wait_running(GROUP)
        env = FailoverEnv(cluster, lab.watch([VIP, VIP6], cluster.nodes), lab.probe(VIP), lab.http_probe(VIP, PORT))
        row = [
            name,
            f"{timing.failover_bound * 1000:.0f} ms",
            _measure_idle_cpu(env),
            _measure_power_losses(env, options.runs),
        ]
        row += [_measure_overload(env, load, options.seconds) for load in options.loads.split(",")]
        return row


def _measure_idle_cpu(env: FailoverEnv) -> str:
    active = env.machine(env.settle())
    before = active.usage().cpu
    time.sleep(IDLE_SECONDS)
    return f"{100 * (active.usage().cpu - before) / IDLE_SECONDS:.1f} %"


def _measure_power_losses(env: FailoverEnv, runs: int) -> str:
    """Power off the Active ``runs`` times and return the median and the worst outage as a table cell."""
    outages = []
    for _ in range(runs):
        active = env.settle()
        injected_at = time.monotonic()
        env.lab.power_off(active)
        env.probe.wait_answer(60, since=time.monotonic())
        outages.append(env.probe.outage(injected_at).longest)
        env.watch.assert_never_two(injected_at)
    return f"{statistics.median(outages) * 1000:.0f}, {max(outages) * 1000:.0f} ms" if outages else "-"


def _measure_overload(env: FailoverEnv, load: str, seconds: float) -> str:
    try:
        result = run_load(env, load, None, seconds)
    except (LabError, TimeoutError, AssertionError) as e:
        return f"FAILED: {str(e).splitlines()[0]}"
    moved = f"moved {len(result.move_events)} times" if not result.passed else "nothing moved"
    return f"{moved}, elections {result.elections}, longest {result.longest_outage * 1000:.0f} ms"


def main() -> int:
    """Run the benchmark and print one row per factor."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--factors", default="1,0.8,0.6,0.5,0.4")
    parser.add_argument("--runs", type=int, default=10, help="power losses for each factor")
    parser.add_argument("--seconds", type=float, default=60.0, help="of each load")
    parser.add_argument("--loads", default="processors,disk")
    options = parser.parse_args()
    if missing_requirement := missing():
        print(f"bench/min_timings {missing_requirement}", file=sys.stderr)
        return 1
    print(describe_host())
    header = ("timings", "bound", "Active at rest", "power loss: median, worst", *options.loads.split(","))
    rows = []
    for factor in options.factors.split(","):
        rows.append(measure(float(factor), options))
        print("; ".join(rows[-1]), flush=True)
    print("\n" + format_table(header, [row + [""] * (len(header) - len(row)) for row in rows]))
    return 0


if __name__ == "__main__":
    sys.exit(main())
