"""Restart the members gracefully, one at a time: ``python -m tests.e2e.randomized.restarts [--times 1000] [--labs 2]``.

Within 10 s of each stop signal, every member must be ready and the group must be redundant. The test needs root.
"""

import argparse
import itertools
import signal
import statistics
import sys
import time

from hasys.lab.cluster import address_manifest, group_manifest
from hasys.lab.feed import Status
from hasys.lab.lab import missing
from hasys.lab.shell import until
from tests.e2e.randomized.silences import is_redundant
from tests.support.lab.environment import GROUP, VIP
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.parallel import print_line, run_in_parallel

LIMIT_SECONDS = 10.0
"""The time allowed from the stop signal until the group is redundant again."""


def main() -> int:
    parser = argparse.ArgumentParser(description="Orderly restarts, each followed by a wait for redundancy.")
    parser.add_argument("--times", type=int, default=1000)
    parser.add_argument("--profile", default="default", choices=("default", "fast"))
    parser.add_argument("--labs", type=int, default=1, help="clusters at the same time")
    options = parser.parse_args()
    if unmet := missing():
        parser.error(unmet)
    if options.labs > 1:
        return run_in_parallel("tests.e2e.randomized.restarts", options.labs, options.times)
    return run_restarts(options.times, options.profile)


def run_restarts(times: int, profile: str) -> int:
    """Run the restarts and return the exit status.

    At the first slow restart, print the cluster's state and return 1.
    """
    with Lab() as lab:
        cluster = Cluster(lab, profile=profile)
        cluster.start()
        cluster.wait_ready()
        cluster.apply(group_manifest(GROUP) + address_manifest(f"{VIP}/24"))
        cluster.wait_redundant(GROUP)
        durations = []
        for number, name in zip(range(1, times + 1), itertools.cycle(cluster.members), strict=False):
            started_at = time.monotonic()
            try:
                _restart(cluster, name, started_at)
            except TimeoutError as e:
                print_line(f"{number:4}  {name}: LATE: {e}\n{cluster.hasys('status')}\n{cluster.hasys('events')}")
                return 1
            durations.append(time.monotonic() - started_at)
            print_line(f"{number:4}  {name}: redundant after {durations[-1]:.1f} s")
    print_line(f"{times} restarts: median {statistics.median(durations):.1f} s, longest {max(durations):.1f} s")
    return 0


def _restart(cluster: Cluster, name: str, started_at: float) -> None:
    """Stop a member gracefully, and wait until the lab has restarted it and redundancy is back.

    Raises :class:`TimeoutError`.
    """
    machine = cluster.machine(name)
    role = "witness" if name == cluster.witness else "node"

    def has_left(status: Status) -> bool:
        return any(node["name"] == name and node["state"] != "Ready" for node in status["nodes"])

    (old_pid,) = machine.kill(role, signal.SIGTERM)
    cluster.wait(has_left, LIMIT_SECONDS, f"{name} to leave")
    until(lambda: machine.processes(role) not in ([], [old_pid]), LIMIT_SECONDS, f"{name} to be started again")
    cluster.wait(
        is_redundant, started_at + LIMIT_SECONDS - time.monotonic(), "every member to be ready and the group redundant"
    )


if __name__ == "__main__":
    sys.exit(main())
