"""Run steps on one cluster, and apply the checks after each."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random

from hasys.lab.shell import LabError
from tests.e2e.randomized.lifecycle import checks, faults, steps
from tests.e2e.randomized.lifecycle.episodes import Episode
from tests.e2e.randomized.lifecycle.steps import STEPS, Step
from tests.e2e.randomized.lifecycle.world import World


def run(
    world: World, seed: int, *, seconds: float = 0.0, script: Sequence[str] = (), records: Path | None = None
) -> int:
    """Run the steps of ``script``, then random ones for ``seconds``, and restore the cluster at the end.

    In a world with controls, each step is an episode of lasting faults, such as ``away:standby,reboot:active``.

    The seed decides the steps and their targets, not how processes interleave. Returns the number of steps. Raises
    ``AssertionError``, ``TimeoutError`` or ``LabError`` at a violation, after it has saved the logs in ``records``.
    """
    rng, count, began = Random(seed), 0, time.monotonic()
    try:
        steps.restore(world, rng)
        for count, step in enumerate(_schedule(world, rng, script, seconds), start=1):
            world.log(f"step {count}: {step.name}")
            step.run(world, rng)
            steps.observe(world)
            checks.check_one_holder(world, began)
        if world.outages:
            raise checks.Violation("\n".join(["hasys was less available than a single server", *world.outages]))
    except (AssertionError, TimeoutError, LabError, KeyboardInterrupt):
        if records is not None:
            _save_records(world, records)
        raise
    return count


def _schedule(world: World, rng: Random, script: Sequence[str], seconds: float) -> Iterator[Step]:
    yield from (_episode(faults.parse_episode(name)) if world.controls else STEPS[name] for name in script)
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        yield _episode(faults.choose_episode(world.topology, rng)) if world.controls else steps.choose_step(world, rng)
    yield STEPS["restore"]


def _episode(injections: Sequence[faults.Injection]) -> Step:
    name = ",".join(map(str, injections))
    return Step(name, 1, lambda world: True, lambda world, rng: Episode(world, rng, injections).run())


def _save_records(world: World, directory: Path) -> None:
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    data = world.lab.record.data
    for file in (*data.glob("*.log"), *data.glob("acknowledged-*")):
        shutil.copy(file, directory)
    for node in world.cluster.nodes:
        with suppress(OSError):  # Its disk has failed.
            for file in (data / node).glob("var-log-postgresql/*.log"):
                shutil.copy(file, directory / f"{node}-{file.name}")
    for file in world.manager.home.glob("*.db*"):
        shutil.copy(file, directory)
    (directory / "alerts").write_text(
        "".join(f"{alert.subject} {alert.reasons}\n" for alert in world.manager.receiver.alerts)
    )
    for node in world.powered(world.cluster.nodes):
        (directory / f"{node}.tail").write_text(world.cluster.machine(node).tail(300))
        commands = (("status",), ("directory", "status"), ("get", "postgresqls"), ("events", "--limit", "300"))
        (directory / f"{node}.status").write_text("\n".join(world.output(node, *argv) for argv in commands))
