"""Run steps on one cluster, and apply the checks after each."""

import shutil
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from random import Random

from tests.e2e.randomized.lifecycle import checks, evidence, faults, steps
from tests.e2e.randomized.lifecycle.episodes import Episode
from tests.e2e.randomized.lifecycle.steps import STEPS, Step
from tests.e2e.randomized.lifecycle.world import World


class Outages(checks.Violation):
    """hasys was less available than a single server in the episodes of ``World.outages``, and broke no other rule."""


def run(
    world: World, seed: int, *, seconds: float = 0.0, script: Iterable[str] = (), records: Path | None = None
) -> int:
    """Run the steps of ``script``, then random ones for ``seconds``, and restore the cluster at the end.

    In a world with controls, ``script`` names episodes of lasting faults, such as ``away:standby,reboot:active``.

    The seed decides the steps and their targets, not how processes interleave. Returns the number of steps. Raises
    ``AssertionError``, ``TimeoutError`` or ``LabError`` at a violation, after it has saved the logs in ``records``.
    """
    rng, count, began = Random(seed), 0, time.monotonic()
    if records is not None:
        shutil.rmtree(records, ignore_errors=True)
    try:
        steps.restore(world, rng)
        for count, step in enumerate(_schedule(world, rng, script, seconds, records), start=1):
            world.log(f"step {count}: {step.name}")
            step.run(world, rng)
            steps.observe(world)
            checks.check_one_holder(world, began)
    except Exception, KeyboardInterrupt:
        if records is not None:
            evidence.save(world, records)
        raise
    if world.outages:
        raise Outages("\n".join(["hasys was less available than a single server", *world.outages]))
    return count


def _schedule(world: World, rng: Random, script: Iterable[str], seconds: float, records: Path | None) -> Iterator[Step]:
    for number, name in enumerate(script, start=1):
        yield _episode(name, records and records / f"step-{number}") if world.controls else STEPS[name]
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        yield steps.choose_step(world, rng)
    if not world.controls:  # Each episode ends with this step.
        yield STEPS["restore"]


def _episode(name: str, records: Path | None) -> Step:
    injections = faults.parse_episode(name)
    return Step(name, 1, lambda world: True, lambda world, rng: Episode(world, rng, injections, records).run())
