"""Run the chaos test as root: ``python -m tests.e2e.randomized.storm [--minutes 30] [--seed 1] [--replay SEED]``.

Each round has its own seed, counted up from ``--seed``. ``--replay`` runs the schedule of a single round. The seed
decides the faults and their timing, not how processes interleave. After a violation, the logs are saved in
``out/storm-SEED``.
"""

import argparse
import shutil
import statistics
import sys
import time
from contextlib import suppress
from pathlib import Path

from hasys.lab.shell import LabError
from tests.e2e.randomized.storm.round import chaos_env, run_round
from tests.e2e.randomized.storm.schedule import generate_schedule
from tests.support.lab.environment import FailoverEnv
from tests.support.lab.mount_namespace import unshare_mounts


def main() -> int:
    parser = argparse.ArgumentParser(description="Faults at random, two and three at once.")
    parser.add_argument("--minutes", type=float, default=5.0)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--replay", type=int, help="one round with this seed")
    parser.add_argument("--profile", default="default", choices=("default", "fast"))
    options = parser.parse_args()
    seed = options.seed if options.replay is None else options.replay
    deadline = time.monotonic() + (options.minutes * 60 if options.replay is None else 0)
    outages: list[float] = []
    unshare_mounts()
    with chaos_env(options.profile) as (env, heartbeat_dir):
        while True:
            _log(f"round {seed}: {'; '.join(map(str, generate_schedule(seed)))}")
            try:
                outages.append(run_round(env, heartbeat_dir, generate_schedule(seed), _log))
            except (AssertionError, TimeoutError, LabError) as e:
                _log(f"VIOLATION in round {seed}: {e}")
                _log(f"records: {_save_records(env, heartbeat_dir, seed)}; again: make chaos ARGS='--replay {seed}'")
                return 1
            _log(f"  well; longest time without an answer {outages[-1] * 1000:.0f} ms")
            seed += 1
            if time.monotonic() >= deadline:
                break
    median = statistics.median(outages) * 1000
    _log(f"{len(outages)} rounds without a violation; longest outage of a round: median {median:.0f} ms")
    return 0


def _save_records(env: FailoverEnv, heartbeat_dir: Path, seed: int) -> Path:
    directory = Path("out") / f"storm-{seed}"
    shutil.rmtree(directory, ignore_errors=True)
    shutil.copytree(heartbeat_dir, directory / "marks")
    for name in env.cluster.members:
        shutil.copy(env.machine(name).log, directory)
    with (directory / "holders.txt").open("w") as file:
        for node, probes in env.watch.asked("10.77.0.100").items():
            file.writelines(
                f"{probe.sent:.4f} {node} {'-' if probe.received is None else f'{probe.received:.4f}'}\n"
                for probe in probes
            )
    for kind in ("all", "nodes", "operations", "events"):
        with suppress(LabError):  # The cluster may have no majority.
            (directory / f"{kind}.yaml").write_text(env.cluster.hasys("config", "get", kind, "-o", "yaml"))
    return directory


def _log(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
