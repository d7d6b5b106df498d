"""The rule that hasys serves wherever a single server would, and the exceptions that the guarantees list."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, IntEnum
from itertools import pairwise

from tests.e2e.randomized.lifecycle.topologies import DR_NODE, Topology

DEFICIT_SECONDS = 30.0
"""The time for which the control may serve while hasys does not."""
RECOVERY_SECONDS = 60.0
"""The time from the start of ``hasys recover`` until the service answers."""
MAX_PAUSE_SECONDS = 2.5
"""A service with a longer pause between two acknowledgements is down. A single timeout of the client is shorter."""


class Damage(IntEnum):
    """What a fault takes from a member. Each includes the previous ones."""

    NONE = 0
    VOTE = 1
    HASYS = 2
    """It cannot run a group, although its services could run without hasys."""
    SERVER = 3


class ListedCase(Enum):
    """An outage that needs an operator. The values are the rows of the table in docs/concepts/guarantees.md."""

    ONE_SERVER = "Power returns to only one server"
    CUT_OFF = "The Active loses the Standby and the tiebreaker together"
    NO_TIEBREAKER = "The Active fails while the tiebreaker is missing"
    OUTDATED = "Only an outdated replica is left"
    SITE = "The primary site is lost"
    SITE_MAJORITY = "A primary site that has a remote site loses its majority"
    SITE_START = "The primary site starts while the remote site is unreachable"
    NO_GUARD = "The guard of a pair's Active fails at every start"
    NO_AGENT = "The Active of a pair boots, and its agent cannot run"
    SAFE = "The Active of a pair with the policy `safe` fails"


@dataclass(frozen=True, slots=True)
class Situation:
    """What the test has done to the cluster. Nothing in it comes from hasys, which cannot excuse itself."""

    topology: Topology
    active: str
    """The node that served before the latest fault."""
    before: Mapping[str, Damage]
    after: Mapping[str, Damage]
    faults: tuple[str, ...] = ("",)
    """The names of the episode's faults so far."""

    def listed_case(self) -> ListedCase | None:
        def has(name: str, damage: Damage) -> bool:
            return self.after.get(name, Damage.NONE) >= damage

        standby, tiebreaker = other_node(self.active), self.topology.tiebreaker
        if has(self.active, Damage.HASYS):
            if has(standby, Damage.HASYS):
                return ListedCase.SITE if self.topology.has_dr_site else None
            if not tiebreaker:
                return ListedCase.SAFE
            if self.faults[-1] == "failing-guard" and self.topology.device:
                return ListedCase.NO_GUARD
            if self.faults in (("failing-agent", "reboot"), ("failing-agent", "blackout")) and self.topology.device:
                return ListedCase.NO_AGENT
            return ListedCase.NO_TIEBREAKER if has(tiebreaker, Damage.VOTE) else None
        if self.topology.has_dr_site and sum(has(name, Damage.VOTE) for name in self.topology.initial_voters) > 1:
            return ListedCase.SITE_MAJORITY
        if self.faults[-1] == "blackout" and has(DR_NODE, Damage.VOTE):
            return ListedCase.SITE_START
        is_cut_off = all(has(name, Damage.VOTE) and not self.before.get(name) for name in (standby, tiebreaker))
        return ListedCase.CUT_OFF if is_cut_off else None


def other_node(node: str) -> str:
    return "n2" if node == "n1" else "n1"


def deficit(control: Sequence[float], cluster: Sequence[float], since: float) -> float:
    """Return the seconds after ``since`` in which only the control served, from the times of the acknowledgements.

    The outages add up, so a service that answers now and then does not pass.
    """
    return len(_served_tenths(control, since) - _served_tenths(cluster, since)) / 10


def has_served(acknowledgements: Iterable[float], since: float, until: float) -> bool:
    """Return whether a service has answered throughout an interval."""
    times = [moment for moment in acknowledgements if since < moment < until]
    return bool(times) and all(b - a <= MAX_PAUSE_SECONDS for a, b in pairwise([since, *times, until]))


def _served_tenths(acknowledgements: Iterable[float], since: float) -> set[int]:
    served = ((max(a, since), b) for a, b in pairwise(acknowledgements) if b - a <= MAX_PAUSE_SECONDS)
    return {tenth for begin, end in served for tenth in range(int(10 * begin), int(10 * end))}
