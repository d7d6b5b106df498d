"""Run the lease simulation for longer: ``python -m tests.sim.grants --seconds 600 --seed 100000``.

The command prints each seed that violates an invariant, and exits with status 1 if any does. ``--fault NAME`` enables a
mutation to show what the checker detects. ``--replay SEED`` prints the trace of one seed.
"""

import argparse
import itertools
import sys
import time
from collections.abc import Callable

from tests.sim.grants.arbiter import ArbiterSimulation
from tests.sim.grants.arbiter_storage import BucketSimulation, StorageSimulation
from tests.sim.grants.farms import FarmSimulation, TwoNodeFarmSimulation
from tests.sim.grants.mutations import MUTATIONS
from tests.sim.grants.simulation import FAULT_PROFILES, Components, LeaseSimulation
from tests.sim.grants.tokens import TwoNodeSimulation
from tests.sim.grants.world import Violation


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.grants", description=__doc__)
    parser.add_argument("--seconds", type=float, default=30.0)
    parser.add_argument("--seed", type=int, default=0, help="first seed")
    parser.add_argument("--focus", choices=FAULT_PROFILES, default="", help="draw faults of one sort only")
    parser.add_argument("--fault", choices=MUTATIONS, help="break a rule on purpose")
    parser.add_argument("--two-nodes", action="store_true", help="two voters that hold by tokens; alone")
    parser.add_argument("--farm", action="store_true", help="a farm beside a Mirror group; also with --two-nodes")
    parser.add_argument("--arbiter", action="store_true", help="two voters and a disk that decides; alone")
    parser.add_argument("--storage", choices=("share", "bucket"), help="with --arbiter: use this instead of a disk")
    parser.add_argument("--replay", type=int, metavar="SEED", help="play one seed and tell its story")
    args = parser.parse_args()
    if args.arbiter:
        arbiter = {"share": StorageSimulation, "bucket": BucketSimulation}.get(args.storage, ArbiterSimulation)
        return run(args, lambda seed, trace: arbiter(seed, trace=trace))
    if args.farm:
        farm = TwoNodeFarmSimulation if args.two_nodes else FarmSimulation
        return run(args, lambda seed, trace: farm(seed, trace=trace))
    if args.two_nodes:
        return run(args, lambda seed, trace: TwoNodeSimulation(seed, trace=trace))
    make_components = MUTATIONS[args.fault] if args.fault else Components
    return run(args, lambda seed, trace: LeaseSimulation(seed, make_components(), args.focus, trace=trace))


def run(args: argparse.Namespace, make_simulation: Callable[[int, bool], LeaseSimulation]) -> int:
    if args.replay is not None:
        return replay(make_simulation(args.replay, True))
    deadline = time.monotonic() + args.seconds
    failures = 0
    for seed in itertools.count(args.seed):
        if time.monotonic() >= deadline:
            break
        try:
            make_simulation(seed, False).run()
        except Violation as e:
            failures += 1
            print(f"seed {seed}: {e}", flush=True)
    print(f"{seed - args.seed} histories, {failures} broke a promise")
    return 1 if failures else 0


def replay(simulation: LeaseSimulation) -> int:
    try:
        simulation.run()
        outcome = "nothing was broken"
    except Violation as e:
        outcome = str(e)
    print("\n".join([*simulation.world.trace, outcome]))
    return 0 if outcome.startswith("nothing") else 1


if __name__ == "__main__":
    sys.exit(main())
