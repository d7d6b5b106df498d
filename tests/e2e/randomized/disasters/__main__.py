"""Run the disaster test as root.

Usage: ``python -m tests.e2e.randomized.disasters [--minutes 30] [--seed 1] [--replay SEED]``.

Each round has its own seed, counted up from ``--seed``. ``--replay`` runs the schedule of a single round. The seed
decides the actions and their timing, not how processes interleave. After a violation, the logs are saved in
``out/disaster-SEED``.
"""

import argparse
import shutil
import sys
import time
from pathlib import Path

from hasys.lab.shell import LabError
from tests.e2e.randomized.disasters.environment import DisasterEnv, disaster_env
from tests.e2e.randomized.disasters.round import run_round
from tests.e2e.randomized.disasters.schedule import generate_schedule
from tests.support.lab.mount_namespace import unshare_mounts


def main() -> int:
    parser = argparse.ArgumentParser(description="Sites without power, lines that break, words of operators.")
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--replay", type=int, help="one round with this seed")
    options = parser.parse_args()
    seed = options.seed if options.replay is None else options.replay
    deadline, first_seed = time.monotonic() + (options.minutes * 60 if options.replay is None else 0), seed
    unshare_mounts()
    with disaster_env() as env:
        while True:
            _log(f"round {seed}: {'; '.join(map(str, generate_schedule(seed)))}")
            try:
                run_round(env, generate_schedule(seed), _log)
            except (AssertionError, TimeoutError, LabError) as e:
                _log(f"VIOLATION in round {seed}: {e}")
                _log(f"records: {_save_records(env, seed)}; again: make disasters ARGS='--replay {seed}'")
                return 1
            seed += 1
            if time.monotonic() >= deadline:
                break
    _log(f"{seed - first_seed} rounds without a violation")
    return 0


def _save_records(env: DisasterEnv, seed: int) -> Path:
    directory = Path("out") / f"disaster-{seed}"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    for name in env.cluster.members:
        shutil.copy(env.lab.machines[name].log, directory)
    for file in env.ack_logs.values():
        shutil.copy(file, directory)
    (directory / "words").write_text("\n".join(env.command_log) + "\n")
    (directory / "standing").write_text(env.cluster.diagnostics())
    return directory


def _log(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
