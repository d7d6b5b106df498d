"""Run the store simulation for longer: ``python -m tests.sim.store --minutes 10 --seed 1``.

``make sim ARGS="--minutes 10 --seed 1"`` does the same. ``--histories 1000`` runs a fixed number of histories instead.
``--replay SEED`` runs one seed and, if it fails, shrinks it and prints its trace. ``--fault NAME`` enables a mutation.
The exit status is 1 if any history failed.
"""

import argparse
import itertools
import multiprocessing
import sys
import time
from collections.abc import Iterator
from concurrent.futures import FIRST_COMPLETED, ProcessPoolExecutor, wait

from tests.sim.store.mutations import MUTATIONS
from tests.sim.store.runner import HistoryFailed, HistoryStats, find_failure, run_plan, shrink
from tests.sim.store.schedule import Plan, generate_plan
from tests.sim.store.world import Components

Job = tuple[int, float, str]
"""The seed, the virtual duration in seconds, and the name of the mutation."""
Outcome = tuple[int, HistoryStats, str]
"""The seed, the statistics of the history, and the failure message if any."""


def run_job(job: Job) -> Outcome:
    """Run one seed. This function may run in a worker process."""
    seed, seconds, fault = job
    try:
        return seed, run_plan(plan_for(seed, seconds, fault), components_for(fault)), ""
    except HistoryFailed as e:
        return seed, HistoryStats(), str(e)


def components_for(fault: str) -> Components:
    return MUTATIONS[fault].components if fault else Components()


def plan_for(seed: int, seconds: float, fault: str) -> Plan:
    return generate_plan(seed, seconds, MUTATIONS[fault].step_kinds if fault else ())


def generate_jobs(args: argparse.Namespace, deadline: float) -> Iterator[Job]:
    """Yield consecutive seeds until the requested number is reached or the deadline has passed."""
    for seed in itertools.count(args.seed):
        enough = seed - args.seed >= args.histories if args.histories else time.monotonic() >= deadline
        if enough:
            return
        yield seed, args.seconds, args.fault


def _outcomes(pool: ProcessPoolExecutor, jobs: Iterator[Job], workers: int) -> Iterator[Outcome]:
    """Yield outcomes as they complete. Few jobs are submitted ahead, so that the run ends soon after its deadline."""
    running = {pool.submit(run_job, job) for job in itertools.islice(jobs, 2 * workers)}
    while running:
        done, running = wait(running, return_when=FIRST_COMPLETED)
        running |= {pool.submit(run_job, job) for job in itertools.islice(jobs, len(done))}
        for future in done:
            yield future.result()


def run(args: argparse.Namespace) -> int:
    start = time.monotonic()
    jobs = generate_jobs(args, start + args.minutes * 60)
    total, completed, failed = HistoryStats(), 0, 0
    # The default workers start afresh, and do not find the functions of a package's __main__.
    with ProcessPoolExecutor(args.jobs, multiprocessing.get_context("fork")) as pool:
        for seed, stats, error in _outcomes(pool, jobs, args.jobs):
            completed += 1
            total += stats
            if error:
                failed += 1
                fault = f' --fault "{args.fault}"' if args.fault else ""
                print(f"{error}\n  replay: python -m tests.sim.store --seconds {args.seconds:g} --replay {seed}{fault}")
            if completed % 50 == 0:
                print(
                    f"{completed} histories, {failed} failed, {completed / (time.monotonic() - start):.2f}/s",
                    flush=True,
                )
    elapsed = time.monotonic() - start
    print(f"{completed} histories of {args.seconds:g} virtual seconds, {failed} failed")
    print(f"{elapsed:.0f} s, {completed / elapsed:.2f} histories per second")
    print(f"last seed {args.seed + completed - 1}; {total}")
    return 1 if failed else 0


def replay(args: argparse.Namespace) -> int:
    components = components_for(args.fault)
    failure = find_failure(plan_for(args.replay, args.seconds, args.fault), components, trace=True)
    if failure is None:
        print(f"seed {args.replay}: nothing was broken")
        return 0
    print(f"{failure}\nmaking it smaller ...", file=sys.stderr)
    minimal = shrink(failure, components)
    print("steps that are left:", *minimal.plan.steps, sep="\n  ")
    print("what happened:", *minimal.world.trace, minimal, sep="\n  ")
    return 1


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.store", description=__doc__)
    parser.add_argument("--minutes", type=float, default=1.0)
    parser.add_argument("--histories", type=int, default=0, help="run this many histories and ignore --minutes")
    parser.add_argument("--seconds", type=float, default=60.0, help="virtual seconds of each history")
    parser.add_argument("--seed", type=int, default=0, help="first seed")
    parser.add_argument("--jobs", type=int, default=2, help="number of worker processes")
    parser.add_argument("--fault", choices=MUTATIONS, default="", help="enable this mutation")
    parser.add_argument("--replay", type=int, metavar="SEED", help="run one seed; shrink and print a failure")
    args = parser.parse_args()
    return replay(args) if args.replay is not None else run(args)


if __name__ == "__main__":
    sys.exit(main())
