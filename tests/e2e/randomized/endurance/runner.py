"""Apply one load for a given time, and collect the evidence of role changes."""

import time
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.randomized.endurance.loads import LOADS, SHOP, LoadTarget
from tests.support.lab.environment import GROUP, VIP, FailoverEnv, Scenario, pause

POLL_SECONDS = 2.0
"""The pause between two checks that the load is still running."""


@dataclass(frozen=True)
class LoadResult:
    """The effect of one load on the cluster."""

    name: str
    seconds: float
    move_events: list[str]
    other_holders: list[str]
    longest_outage: float
    elections: int

    @property
    def passed(self) -> bool:
        return not self.move_events and not self.other_holders

    def summary(self) -> str:
        """Return the line that the report shows for this load."""
        verdict = "no role change" if self.passed else f"FAILED: {self.move_events or self.other_holders}"
        outage = f"longest time without an answer {self.longest_outage * 1000:.0f} ms"
        return f"{self.name:<11} {self.seconds:5.0f} s  {verdict}; {outage}; elections {self.elections}"


def run_load(env: FailoverEnv, name: str, cgroup: Path | None, seconds: float) -> LoadResult:
    """Let the cluster settle, then apply a load to its Active for ``seconds``.

    Raises ``AssertionError`` if an address had two holders, ``LoadDied`` if the load ended early, and ``TimeoutError``
    if the group is not running at the end.
    """
    active = env.settle()
    env.wait_holder(active)
    with LOADS[name](LoadTarget(env, active, cgroup)) as check_alive:
        scenario, term = Scenario.begin(env, active), env.cluster.status()["cluster"]["term"]
        while time.monotonic() < scenario.since + seconds:
            pause(POLL_SECONDS)
            check_alive()
        outage = env.probe.outage(scenario.since)
        elapsed = time.monotonic() - scenario.since
    other_holders = [
        n for n in env.cluster.nodes if n != active and env.watch.last_answer(VIP, n, scenario.since) is not None
    ]
    env.watch.assert_never_two(scenario.since)
    env.cluster.wait_running(GROUP, active=active)
    elections = env.cluster.status()["cluster"]["term"] - term
    return LoadResult(name, elapsed, scenario.move_events(GROUP, SHOP), other_holders, outage.felt, elections)
