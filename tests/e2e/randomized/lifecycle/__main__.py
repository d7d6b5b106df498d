"""The command line of the life-cycle test, which needs root.

``python -m tests.e2e.randomized.lifecycle [--minutes 10] [--seed 1] [--topology NAME] [--data KIND] [--steps A,B]``
"""

from __future__ import annotations

import argparse
import sys
import time
from pathlib import Path

from hasys.lab.shell import LabError
from tests.e2e.randomized.lifecycle.runner import run
from tests.e2e.randomized.lifecycle.steps import STEPS
from tests.e2e.randomized.lifecycle.topologies import TOPOLOGIES
from tests.e2e.randomized.lifecycle.workloads import VARIANTS, WORKLOADS
from tests.e2e.randomized.lifecycle.world import running_world
from tests.support.lab.mount_namespace import unshare_mounts


def main() -> int:
    parser = argparse.ArgumentParser(description="Apply faults and commands in random order, and check for data loss.")
    parser.add_argument("--minutes", type=float, help="of random steps, shared by the topologies; default 10")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--topology", choices=TOPOLOGIES, action="append", help="default: each in turn")
    parser.add_argument("--data", choices=WORKLOADS | VARIANTS, action="append", help="default: all but write-back")
    parser.add_argument("--steps", default="", help=f"run these first, in order: {', '.join(STEPS)}")
    options = parser.parse_args()
    script = [name for name in options.steps.split(",") if name]
    if unknown := set(script) - set(STEPS):
        parser.error(f"unknown steps: {', '.join(sorted(unknown))}")
    names = options.topology or list(TOPOLOGIES)
    minutes = options.minutes if options.minutes is not None else 0.0 if script else 10.0
    unshare_mounts()
    for name in names:
        _log(f"topology {name}, seed {options.seed}")
        began, records = time.monotonic(), Path("out") / f"lifecycle-{name}-{options.seed}"
        try:
            with running_world(TOPOLOGIES[name], options.data or list(WORKLOADS), _log) as world:
                count = run(world, options.seed, seconds=60 * minutes / len(names), script=script, records=records)
        except (AssertionError, TimeoutError, LabError) as error:
            _log(f"VIOLATION: {error}\nThe logs are in {records}.")
            return 1
        _log(f"{name}: {count} steps in {time.monotonic() - began:.0f} s without a violation")
    return 0


def _log(line: str) -> None:
    print(time.strftime("%T", time.gmtime()), line, flush=True)


if __name__ == "__main__":
    sys.exit(main())
