"""The schedule of a round. It is a pure function of the seed, so that a seed replays it.

A round starts with a healthy cluster that serves at the primary site. The schedule only decides when the operator
checks the status and when the operator makes a mistake. The commands depend on the status at that moment
(:mod:`tests.e2e.randomized.disasters.operator`).
"""

import random
from dataclasses import dataclass

PRIMARY_SITE_MEMBERS = ("n1", "n2", "w")
REMOTE_NODE = "dr1"


@dataclass(frozen=True, slots=True)
class Action:
    """One scheduled fault, repair or operator action."""

    delay: float
    """Seconds since the previous action."""
    kind: str
    machines: tuple[str, ...] = ()
    """The machines that the action applies to, in order."""
    detail: str = ""
    """A parameter of the action, such as a direction as seen from the remote site, a process role or a site."""

    def __str__(self) -> str:
        return f"+{self.delay:.1f}s {' '.join((self.kind, *self.machines, self.detail))}".rstrip()


FIRST_ACTION_WEIGHTS = (("home off", 6), ("cut", 3), ("move", 2), ("off", 1))
LATER_ACTION_WEIGHTS = (
    ("look", 7),
    ("cut", 3),
    ("heal", 3),
    ("home off", 2),
    ("home on", 5),
    ("off", 2),
    ("on", 3),
    ("kill", 2),
    ("move", 2),
    ("switchover", 1),
    ("wrong word", 1),
)


def generate_schedule(seed: int) -> list[Action]:
    """Return the actions of the round with this seed. The last action repairs everything, in random order."""
    rng = random.Random(seed)
    names = [
        _choose_kind(rng, FIRST_ACTION_WEIGHTS),
        *(_choose_kind(rng, LATER_ACTION_WEIGHTS) for _ in range(rng.randint(2, 6))),
    ]
    return [*(_random_action(rng, name, first=number == 0) for number, name in enumerate(names)), _restore_action(rng)]


def _choose_kind(rng: random.Random, kinds: tuple[tuple[str, int], ...]) -> str:
    return rng.choices([name for name, _ in kinds], [weight for _, weight in kinds])[0]


def _random_action(rng: random.Random, kind: str, *, first: bool) -> Action:
    delay = 0.0 if first else rng.choice((rng.uniform(0, 1), rng.uniform(1, 8), rng.uniform(8, 20)))
    match kind:
        case "home off":
            return Action(
                delay, kind, _shuffled(rng, PRIMARY_SITE_MEMBERS), rng.choice(("at once", "at once", "one by one"))
            )
        case "home on":
            return Action(delay, kind, _shuffled(rng, PRIMARY_SITE_MEMBERS)[: rng.choice((1, 2, 3, 3, 3))])
        case "off":
            return Action(delay, kind, (rng.choice((*PRIMARY_SITE_MEMBERS, REMOTE_NODE, REMOTE_NODE)),))
        case "on":
            return Action(delay, kind, (rng.choice((*PRIMARY_SITE_MEMBERS, REMOTE_NODE, REMOTE_NODE)),))
        case "kill":
            return Action(
                delay,
                kind,
                (rng.choice((*PRIMARY_SITE_MEMBERS, REMOTE_NODE)),),
                rng.choice(("store", "store", "agent", "guard")),
            )
        case "cut":
            return Action(delay, kind, (), rng.choice(("both", "both", "in", "out")))
        case "move":
            return Action(delay, kind, (), "there" if first else rng.choice(("there", "home")))
    return Action(delay, kind)


def _restore_action(rng: random.Random) -> Action:
    """Return the action that boots all machines and restores the WAN link, in random order."""
    return Action(rng.uniform(1, 10), "all back", _shuffled(rng, (*PRIMARY_SITE_MEMBERS, REMOTE_NODE, "line")))


def _shuffled(rng: random.Random, names: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(rng.sample(names, len(names)))
