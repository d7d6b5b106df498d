"""Scripted histories, each with an order of events in which a single rule prevents two holders.

Each script runs once without a mutation, when no violation may occur, and once with it, when the checker must report
one. All scripts start alike: the voters n1, n2 and w have perfect clocks and a perfect network, n1 leads, and n2 holds
the group by 2.9 s.
"""

from collections.abc import Callable, Mapping
from functools import partial

from hasys.lease.wire import Grant
from tests.sim.grants.consensus import Store
from tests.sim.grants.simulation import TIMINGS, Components, LeaseSimulation
from tests.sim.grants.state import Assign, Command, SetTiming
from tests.sim.grants.world import Clock

START_TIME = 3.0


class Script(LeaseSimulation):
    """A history that is deterministic except for the phases of timers."""

    timing_profile = "default"

    def __init__(self, seed: int, components: Components | None = None, *, trace: bool = False) -> None:
        super().__init__(seed, components, "everything", trace=trace)

    def configure(self) -> None:
        """Use fixed parameters instead of drawing them from the seed."""
        self.timing = TIMINGS[self.timing_profile]
        self.nodes, self.voters, self.groups = ("n1", "n2"), ("n1", "n2", "w"), ("web",)
        self.lag_probability = self.freeze_probability = 0.0

    def make_clock(self) -> Clock:
        return Clock(1.0, 0.0)

    def next_command(self, store: Store, group: str) -> Command | None:
        if group not in store.state.groups:
            return Assign(group, 0, "n2", True)
        return super().next_command(store, group)

    def stop_seconds(self) -> float:
        return 2.0

    def at(self, when: float, call: Callable[[], None]) -> None:
        self.world.at(when, call)

    def cut_off(self, *pairs: tuple[str, str]) -> None:
        self.world.cuts |= {*pairs, *((b, a) for a, b in pairs)}

    def reconnect(self, *pairs: tuple[str, str]) -> None:
        self.world.cuts -= {*pairs, *((b, a) for a, b in pairs)}

    def store(self, name: str) -> Store:
        return self.stores[name]

    def schedule_events(self) -> None:
        raise NotImplementedError

    def run(self) -> None:
        self.schedule_events()
        self.world.run(START_TIME - 0.1)
        assert self.world.active_node("web") == "n2", "the script does not begin as it says"
        self.world.run(START_TIME + 3.0)


class BothOthersRestart(Script):
    """n2 is cut off while it has a fresh grant.

    The other two voters restart, forget that they acknowledged the round behind that grant, and elect one of
    themselves.
    """

    def schedule_events(self) -> None:
        self.at(START_TIME, lambda: self.cut_off(("n2", "n1"), ("n2", "w")))
        for name in ("n1", "w"):
            self.at(START_TIME + 0.03, self.store(name).stop)
            self.at(START_TIME + 0.04, partial(self.start_store, name))


class LeaderVotes(Script):
    """w has had no contact for a second, and the leader n1, which has just issued a grant, votes for it."""

    def schedule_events(self) -> None:
        self.at(START_TIME - 1.0, lambda: self.cut_off(("w", "n1"), ("w", "n2")))

        def elect() -> None:
            self.cut_off(("n2", "n1"), ("n2", "w"))
            self.reconnect(("w", "n1"))
            self.store("w").campaign()

        self.at(START_TIME, elect)


class ShorterTtlThenElection(Script):
    """The TTL is lowered while n2 holds a grant with the longer TTL, and a new leader knows only the shorter one."""

    timing_profile = "slow"

    def schedule_events(self) -> None:
        def change() -> None:
            self.store("n1").propose(SetTiming(TIMINGS["default"]))
            self.cut_off(("n2", "n1"), ("n2", "w"))

        self.at(START_TIME, change)
        self.at(START_TIME + 0.2, lambda: self.store("w").campaign())


class DeposedDuringSwitchover(Script):
    """The leader n1 is deposed without noticing during a switchover from n2 to n1.

    n1 no longer receives from n2. The new leader w lets n2 stop gracefully, because n2 reports the group as held. n1 is
    frozen until, by its own count, its grant to n2 has expired, and would then grant the group to itself. Only one rule
    prevents that: without a committed revocation, nothing but a release by n2 frees the group.
    """

    def schedule_events(self) -> None:
        n1 = self.store("n1")
        self.at(START_TIME, lambda: n1.propose(Assign("web", 1, "n1", False)))
        self.at(START_TIME + 0.1, lambda: self.world.cuts.add(("n2", "n1")))

        def depose() -> None:
            self.cut_off(("n1", "n2"), ("n1", "w"))
            self.store("w").campaign()

        self.at(START_TIME + 0.82, depose)
        self.at(START_TIME + 0.88, lambda: n1.freeze(0.25))


class GrantArrivesAfterRelease(Script):
    """During a switchover, a duplicate of an earlier grant reaches n2 after n2 has released the group and reported
    that.

    The grant has exactly the version that the guard knows, and the agent still reads a store that was frozen before the
    switchover.
    """

    def schedule_events(self) -> None:
        self.at(START_TIME - 0.1, lambda: self.store("n2").freeze(3.0))
        self.at(START_TIME, lambda: self.store("n1").propose(Assign("web", 1, "n1", False)))

    def stop_seconds(self) -> float:
        return 0.15

    def deliver(self, leader: str, grant: Grant) -> None:
        super().deliver(leader, grant)
        if grant.node == "n2" and self.world.now >= START_TIME:
            self.world.at(self.world.now + 0.25, partial(super().deliver, leader, grant))


class ReleasedByOneHeldByAnother(Script):
    """Two switchovers in a row: n2 holds epoch 1 and is cut off, n3 releases epoch 2 unused, and n1 is assigned epoch
    3.

    A new leader receives the release, but cannot know what the old leader granted to n2.
    """

    def configure(self) -> None:
        super().configure()
        self.nodes = self.voters = ("n1", "n2", "n3")

    def stop_seconds(self) -> float:
        return 0.03

    def schedule_events(self) -> None:
        n1 = self.store("n1")
        self.at(START_TIME, lambda: n1.propose(Assign("web", 1, "n3", False)))
        self.at(START_TIME + 0.01, lambda: self.cut_off(("n2", "n1"), ("n2", "n3")))
        self.at(START_TIME + 0.02, lambda: n1.propose(Assign("web", 2, "n1", False)))
        self.at(START_TIME + 0.3, lambda: self.store("n3").campaign())


SCRIPTS: Mapping[str, type[Script]] = {
    "silence-beyond-uptime": BothOthersRestart,
    "silent-leader": LeaderVotes,
    "forgets-old-ttl": ShorterTtlThenElection,
    "end-frees-unrevoked": DeposedDuringSwitchover,
    "forgets-released-epochs": GrantArrivesAfterRelease,
    "release-frees-earlier": ReleasedByOneHeldByAnother,
}
"""For each mutation, the history in which only the rule that it breaks prevents two holders."""
