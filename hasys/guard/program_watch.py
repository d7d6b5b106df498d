"""Notice the programs that end while no agent can restart them (docs/development/architecture/pairs.md)."""

from collections.abc import Callable, Set
from contextlib import suppress

from hasys.guard.fence_plan_entries import CgroupEntry
from hasys.guard.state_file import PersistentState

REACTION_SECONDS = 3.0
"""An agent that responds this long after a program was last seen has dealt with its end."""


class ProgramWatch:
    """Follows the cgroups of the groups that have an ownership token. Some, as that of a Command, are usually empty."""

    def __init__(self, has_program: Callable[[str], bool]) -> None:
        self._ended: set[tuple[str, str]] = set()
        """The group and the resource of each cgroup that has become empty, unnoticed by an agent."""
        self._has_program = has_program
        self._populated_at: dict[str, float] = {}

    def update(self, state: PersistentState, now: float, agent_seen_at: float | None) -> None:
        """Read the cgroups. ``agent_seen_at`` is None if the agent is lost."""
        previous, self._populated_at, self._ended = self._populated_at, {}, set()
        for group in state.held & state.tokens.keys():
            for path, resource in (
                (e.path, e.resource) for e in state.plans[group].plan.entries if isinstance(e, CgroupEntry)
            ):
                with suppress(OSError):
                    if self._has_program(path):
                        self._populated_at[path] = now
                    elif path in previous and (
                        agent_seen_at is None or agent_seen_at < previous[path] + REACTION_SECONDS
                    ):
                        self._populated_at[path] = previous[path]
                        self._ended.add((group, resource))

    def find_crashed_groups(self, vital: Set[str]) -> set[str]:
        """Return the groups that have lost the program of one of these resources, which are named ``GROUP/NAME``."""
        return {group for group, resource in self._ended if f"{group}/{resource}" in vital}
