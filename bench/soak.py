"""Load the CPUs and the disk of a healthy cluster, and check that its group stays on the same node.

    python -m bench.soak [--minutes 60] [--profile fastest] [--busy N] [--disk-writers N] [--disk-mib N]

Requires root. The exit status is 1 after a move, a restart of the group, or two holders. See bench/README.md.
"""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from bench.failover import describe_host, format_table
from hasys.lab.lab import missing
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError
from hasys.model.timing import PROFILES
from tests.e2e.randomized.endurance.loads import BUSY_SCRIPT
from tests.support.lab.environment import GROUP, MANIFEST, MOVE_REASONS, PORT, VIP, VIP6, FailoverEnv, Scenario
from tests.support.lab.instrumented import Cluster, Lab

WINDOW_SECONDS = 10.0
"""The recordings are evaluated in windows of this length, which bounds the memory of a long run."""
NOTABLE_GAP_SECONDS = 0.1
"""A window with a longer gap between two replies is printed."""
WRITER_SCRIPT = """
import itertools, os, sys
file, block = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY), os.urandom(1 << 20)
for mib in itertools.cycle(range(int(sys.argv[2]))):
    os.pwrite(file, block, mib << 20)
    os.fsync(file)
"""
"""Overwrites a file of a fixed size forever, with an fsync after each MiB."""


@dataclass
class SoakResult:
    """What happened under the load. Times are in seconds."""

    moves: int = 0
    """How often the address was answered by another node than before."""
    new_epochs: list[str] = field(default_factory=list)
    """The events that began an epoch, by a move or by a restart on the same node."""
    elections: int = 0
    overlaps: int = 0
    longest_gap: float = 0.0
    longest_pause: float = 0.0
    """The longest pause of the client. It has real-time priority, so this is a pause of the host."""

    @property
    def passed(self) -> bool:
        return not (self.moves or self.new_epochs or self.overlaps)

    def table(self) -> str:
        rows = [
            ("moves", str(self.moves)),
            ("new epochs (moves and restarts in place)", str(len(self.new_epochs))),
            ("elections", str(self.elections)),
            ("two holders", str(self.overlaps)),
            ("longest gap of the client", f"{self.longest_gap * 1000:.0f} ms"),
            ("longest pause of the host", f"{self.longest_pause * 1000:.0f} ms"),
        ]
        return format_table(("result", "passed" if self.passed else "FAILED"), rows)


@contextmanager
def apply_load(machine: Machine, options: argparse.Namespace) -> Iterator[list[subprocess.Popen[bytes]]]:
    """Run the busy processes and the writers on a machine. All machines of a lab share the CPUs and the disk."""
    processes = [machine.spawn(sys.executable, "-c", BUSY_SCRIPT) for _ in range(options.busy)]
    for number in range(options.disk_writers):
        file = machine.disk / f"scratch-{number}"
        processes.append(machine.spawn(sys.executable, "-c", WRITER_SCRIPT, str(file), str(options.disk_mib)))
    try:
        yield processes
    finally:
        machine.kill_all(BUSY_SCRIPT)
        machine.kill_all(WRITER_SCRIPT)


def soak(env: FailoverEnv, options: argparse.Namespace) -> SoakResult:
    """Apply the load for the requested time, and print each window in which something happened."""
    result, holder = SoakResult(), env.settle()
    env.wait_holder(holder)
    scenario, term = Scenario.begin(env, holder), env.cluster.status()["cluster"]["term"]
    start, deadline = scenario.since, scenario.since + 60 * options.minutes
    with apply_load(env.machine(holder), options) as processes:
        while start < deadline:
            time.sleep(max(0.0, min(start + WINDOW_SECONDS, deadline) - time.monotonic()))
            if any(process.poll() is not None for process in processes):
                raise LabError("a load process has exited")
            end = time.monotonic()
            outage = env.probe.outage(start, end)
            result.longest_gap = max(result.longest_gap, outage.longest)
            result.longest_pause = max(result.longest_pause, outage.blind)
            result.overlaps += len(env.watch.overlaps(start))
            if has_moved := env.watch.last_answer(VIP, env.other(holder), start) is not None:
                result.moves, holder = result.moves + 1, env.other(holder)
            if has_moved or outage.longest > NOTABLE_GAP_SECONDS:
                print(
                    f"{time.strftime('%T')} gap {outage.longest * 1000:.0f} ms, pause of the host "
                    f"{outage.blind * 1000:.0f} ms, {'moved to' if has_moved else 'still on'} {holder}",
                    flush=True,
                )
            start = end
    result.elections = env.cluster.status()["cluster"]["term"] - term
    result.new_epochs = [f"{e['time']} {e['message']}" for e in scenario.events() if e["reason"] in MOVE_REASONS]
    return result


def main() -> int:
    """Run the benchmark and print the result."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60.0, help="duration of the load (default 60)")
    parser.add_argument("--profile", choices=list(PROFILES), default="fastest", help="default: fastest")
    parser.add_argument(
        "--busy", type=int, default=2 * (os.cpu_count() or 1), help="busy processes (default: two per CPU)"
    )
    parser.add_argument("--disk-writers", type=int, default=2, help="processes that write and fsync (default 2)")
    parser.add_argument("--disk-mib", type=int, default=64, help="size of the file of each writer (default 64)")
    parser.add_argument("--logs", action="store_true", help="print the end of each member's log")
    options = parser.parse_args()
    if options.minutes <= 0 or options.disk_mib < 1 or min(options.busy, options.disk_writers) < 0:
        parser.error("--minutes and --disk-mib must be positive, and --busy and --disk-writers must not be negative")
    if missing_requirement := missing():
        print(f"bench/soak {missing_requirement}", file=sys.stderr)
        return 1
    print(describe_host())
    print(
        f"profile {options.profile}, {options.minutes:g} min, {options.busy} busy processes, "
        f"{options.disk_writers} disk writers",
        flush=True,
    )
    with Lab() as lab:
        cluster = Cluster(lab, profile=options.profile)
        cluster.start()
        cluster.wait_ready()
        cluster.apply(MANIFEST)
        cluster.wait_running(GROUP)
        env = FailoverEnv(cluster, lab.watch([VIP, VIP6], cluster.nodes), lab.probe(VIP), lab.http_probe(VIP, PORT))
        result = soak(env, options)
        if options.logs:
            for name in cluster.members:
                print(f"\n{name}:\n{cluster.machine(name).tail(100)}")
    print("\n".join((*result.new_epochs, "", result.table())))
    return 0 if result.passed else 1


if __name__ == "__main__":
    sys.exit(main())
