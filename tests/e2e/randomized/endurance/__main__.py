"""Run the endurance test: ``python -m tests.e2e.randomized.endurance [--minutes 10] [--only disk,store]``.

The cluster has two nodes and a witness, and each load is applied to the Active. The test fails if another node answers
for the address or an event reports a new epoch. It also prints the longest outage and the number of Raft elections,
which clients do not notice.
"""

import argparse
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from hasys.lab.lab import missing
from hasys.lab.shell import LabError
from tests.e2e.randomized.endurance.loads import LOADS, leave_cgroup, memory_cgroup
from tests.e2e.randomized.endurance.runner import run_load
from tests.support.lab.environment import GROUP, MANIFEST, PORT, VIP, VIP6, FailoverEnv
from tests.support.lab.faults.clocks import build_clock_library
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.remote_site import SLOW_WAN, start_two_sites

DEFAULT_LOADS = tuple(name for name in LOADS if name != "store")
"""The load ``store`` measures the capacity of the host, so bench/store_load.py runs it."""


def main(loads: Sequence[str] = DEFAULT_LOADS) -> int:
    parser = argparse.ArgumentParser(description="Overload, and nothing may move.")
    parser.add_argument("--minutes", type=float, default=10.0, help="of each load")
    parser.add_argument("--only", default=",".join(loads), help="loads, with commas between")
    parser.add_argument("--profile", default="default", choices=("default", "fast", "wan"))
    parser.add_argument("--timing", action="append", default=[], metavar="FIGURE=TIME", help="as ttl=400ms; repeatable")
    options = parser.parse_args()
    selected = options.only.split(",")
    unknown = [name for name in selected if name not in LOADS]
    if unknown:
        parser.error(f"no load {unknown[0]}: there are {', '.join(LOADS)}")
    unmet = missing()
    if unmet:
        parser.error(unmet)
    with tempfile.TemporaryDirectory() as directory:
        results = [_run_load(name, options, Path(directory)) for name in selected]
    return 0 if all(results) else 1


def _run_load(name: str, options: argparse.Namespace, directory: Path) -> bool:
    """Run one load on a new cluster. Return True if it passed or cannot run on this host."""
    library = build_clock_library(directory)
    if name == "clock" and library is None:
        _log(f"{name:<11} left out: needs a C compiler, to give each machine a wall clock of its own")
        return True
    with memory_cgroup() as cgroup, Lab() as lab:
        if name == "memory" and cgroup is None:
            _log(f"{name:<11} left out: no memory controller of cgroup v1 on this machine")
            return True
        if name == "line":
            cluster = start_two_sites(lab, SLOW_WAN, options.profile)
        else:
            cluster = Cluster(lab, profile=options.profile)
            cluster.start(prefix=("env", f"LD_PRELOAD={library}") if name == "clock" else ())
        leave_cgroup(cgroup)
        cluster.wait_ready()
        if options.timing:
            cluster.retime(dict(setting.split("=", 1) for setting in options.timing))
        cluster.apply(MANIFEST)
        cluster.wait_running(GROUP)
        env = FailoverEnv(cluster, lab.watch([VIP, VIP6], cluster.nodes), lab.probe(VIP), lab.http_probe(VIP, PORT))
        try:
            result = run_load(env, name, cgroup, options.minutes * 60)
        except (LabError, TimeoutError) as e:
            _log(f"{name:<11} FAILED: {e}")
            return False
        _log(result.summary())
        return result.passed


def _log(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
