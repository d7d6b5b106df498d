"""The command line of the life-cycle test, which needs root.

``python -m tests.e2e.randomized.lifecycle [--minutes 10] [--seed 1] [--topology NAME] [--data KIND] [--steps A,B]``

``--lasting`` and ``--fault`` replace the steps with faults that stay, and compare hasys with an unclustered server.
``--administrator`` replaces them with power failures, and an administrator who follows the advice of hasys.
"""

import argparse
import sys
import time
from itertools import product
from pathlib import Path

from hasys.lab.shell import LabError
from tests.e2e.randomized.lifecycle import administrator
from tests.e2e.randomized.lifecycle.faults import FAULTS, TARGETS, parse_episode
from tests.e2e.randomized.lifecycle.runner import run
from tests.e2e.randomized.lifecycle.series import Series
from tests.e2e.randomized.lifecycle.steps import STEPS
from tests.e2e.randomized.lifecycle.topologies import (
    ADMINISTRATOR_TOPOLOGIES,
    EPISODE_TOPOLOGIES,
    STEP_TOPOLOGIES,
    TOPOLOGIES,
)
from tests.e2e.randomized.lifecycle.workloads import VARIANTS, WORKLOADS, Cache
from tests.e2e.randomized.lifecycle.world import running_world
from tests.support.lab.mount_namespace import unshare_mounts


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Apply faults and commands in random order, and check for data loss.")
    parser.add_argument("--minutes", type=float, help="of random steps, shared by the topologies; default 10")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--topology", choices=TOPOLOGIES, action="append", help="default: each in turn")
    parser.add_argument("--data", choices=WORKLOADS | VARIANTS, action="append", help="default: all but write-back")
    parser.add_argument("--steps", default="", help=f"run these first, in order: {', '.join(STEPS)}")
    parser.add_argument("--lasting", action="store_true", help="draw faults that stay, and compare with a control")
    parser.add_argument("--skip", type=int, default=0, help="omit the seed's first episodes, to continue a lasting run")
    parser.add_argument(
        "--fault", action="append", default=[], metavar="NAME[:TARGET[+TARGET]][,...]",
        help=f"run these lasting faults first. Names: {', '.join(FAULTS)}. Targets: {', '.join(TARGETS)}",
    )  # fmt: skip
    parser.add_argument(
        "--administrator", action="store_true",
        help="follow the advice of hasys. --steps then takes NAME[:MEMBER[+MEMBER]]. "
        + "; ".join(f"{name}: {effect}" for name, effect in administrator.STEPS.items()),
    )  # fmt: skip
    options = parser.parse_args()
    options.steps = [name for name in options.steps.split(",") if name]
    if options.administrator:
        return _check_administrator_options(parser, options)
    if Cache.name in (options.data or ()):
        parser.error("--data cache needs --administrator")
    options.lasting |= bool(options.fault)
    options.topology = options.topology or (EPISODE_TOPOLOGIES if options.lasting else STEP_TOPOLOGIES)
    options.data = options.data or (["postgresql", "directory"] if options.lasting else list(WORKLOADS))
    if unknown := set(options.steps) - set(STEPS):
        parser.error(f"unknown steps: {', '.join(sorted(unknown))}")
    if options.steps and options.lasting:
        parser.error("--steps cannot be combined with lasting faults")
    try:
        injections = [injection for episode in options.fault for injection in parse_episode(episode)]
    except ValueError as error:
        parser.error(str(error))
    for injection, name in product(injections, options.topology):
        if not injection.is_possible(TOPOLOGIES[name]):
            parser.error(f"{injection} is not possible in the topology {name} on this host")
    return options


def _check_administrator_options(parser: argparse.ArgumentParser, options: argparse.Namespace) -> argparse.Namespace:
    options.topology = options.topology or ADMINISTRATOR_TOPOLOGIES
    options.data = options.data or ["postgresql", "directory", Cache.name]
    if unknown := {step.partition(":")[0] for step in options.steps} - set(administrator.STEPS):
        parser.error(f"unknown steps: {', '.join(sorted(unknown))}")
    if options.lasting or options.fault or any(TOPOLOGIES[name].has_dr_site for name in options.topology):
        parser.error("--administrator cannot be combined with lasting faults or a DR site")
    if {"disk", "promotable"} & set(options.data):
        parser.error("--administrator needs data that is replicated synchronously")
    return options


def main() -> int:
    options, status = _parse_options(), 0
    script, names = options.steps or options.fault, options.topology
    minutes = options.minutes if options.minutes is not None else 0.0 if script else 10.0
    unshare_mounts()
    for name in names:
        _log(f"topology {name}, seed {options.seed}")
        began, records = time.monotonic(), Path("out") / f"lifecycle-{name}-{options.seed}"
        dated_records = Path(f"{records}-{time.strftime('%H%M%S', time.gmtime())}")
        if options.administrator:
            violations = administrator.run_administrator(
                TOPOLOGIES[name], options.data, options.seed,
                script=script, seconds=60 * minutes / len(names), records=dated_records, log=_log,
            )  # fmt: skip
            for violation in violations:
                data = " ".join(f"--data {kind}" for kind in options.data)
                _log(f"  python -m {__package__} --administrator --topology {name} {data} {violation}")
            status |= bool(violations)
            continue
        if options.lasting:
            series = Series(TOPOLOGIES[name], options.data, options.seed, _log, options.skip)
            series.run(script, 60 * minutes / len(names), dated_records)
            status |= bool(series.violations)
            continue
        try:
            with running_world(TOPOLOGIES[name], options.data, _log) as world:
                count = run(world, options.seed, seconds=60 * minutes / len(names), script=script, records=records)
        except (AssertionError, TimeoutError, LabError) as error:
            _log(f"VIOLATION: {error}\nThe logs are in {records}.")
            status = 1
        else:
            _log(f"{name}: {count} steps in {time.monotonic() - began:.0f} s without a violation")
    return status


def _log(line: str) -> None:
    print(time.strftime("%T", time.gmtime()), line, flush=True)


if __name__ == "__main__":
    sys.exit(main())
