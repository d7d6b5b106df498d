"""A series of episodes in one topology. A violation ends only its cluster, and the series goes on with a new one."""

import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from pathlib import Path

from tests.e2e.randomized.lifecycle import faults
from tests.e2e.randomized.lifecycle.runner import Outages, run
from tests.e2e.randomized.lifecycle.topologies import Topology
from tests.e2e.randomized.lifecycle.world import running_world


@dataclass
class Series:
    """Runs once, and collects the violations."""

    topology: Topology
    kinds: Sequence[str]
    seed: int
    log: Callable[[str], None]
    position: int = 0
    """The number of the seed's random episodes that have been begun, in this run or an earlier one."""
    episodes: list[str] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)

    def run(self, script: Sequence[str], seconds: float, records: Path) -> None:
        """Run the episodes of ``script``, then random ones for ``seconds``."""
        began, remaining = time.monotonic(), chain(script, self._draw(seconds))
        for number, first in enumerate(remaining, start=1):
            self._run_cluster(chain([first], remaining), records / f"cluster-{number}")
        self.log(
            f"{self.topology.name}: {len(self.episodes)} episodes in {(time.monotonic() - began) / 60:.1f} min,"
            f" {len(self.violations)} violations; continue with --seed {self.seed} --skip {self.position}"
        )
        options = " ".join([f"--topology {self.topology.name}", *(f"--data {kind}" for kind in self.kinds)])
        for violation in self.violations:
            self.log(f"  python -m {__package__} {options} {violation}")

    def _draw(self, seconds: float) -> Iterator[str]:
        end = time.monotonic() + seconds
        for episode in islice(faults.draw_episodes(self.topology, self.seed), self.position, None):
            if time.monotonic() >= end:
                return
            self.position += 1
            yield ",".join(map(str, episode))

    def _run_cluster(self, episodes: Iterator[str], records: Path) -> None:
        earlier, outages = len(self.episodes), []
        try:
            with running_world(self.topology, self.kinds, self.log, with_controls=True) as world:
                outages = world.outages
                run(world, self.seed, script=map(self._begin, episodes), records=records)
        except Outages:
            pass  # They are collected below, also if another violation has ended the cluster.
        except Exception as error:  # An error of the test itself must not cost the remaining hours either.
            self.log(f"VIOLATION: {traceback.format_exc()}")
            has_begun = len(self.episodes) > earlier
            episode, when = (self.episodes[-1], "") if has_begun else (next(episodes), "during the setup: ")
            self.violations.append(f"--fault {episode}  # {when}{error!r:.300}")
        self.violations += outages

    def _begin(self, episode: str) -> str:
        self.episodes.append(episode)
        return episode
