"""Test E1: no bucket of a farm is open on two nodes at once, despite delays, losses, freezes, restarts and leader
changes.
"""

from dataclasses import dataclass, fields, replace

import pytest

from hasys.lease.bucket_ownership import BucketTracker
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.model.timing import add_clock_drift_margin
from hasys.placement.bucket_distribution import distribute_buckets
from tests.proofs import proves
from tests.sim.grants.world import Clock, NetworkConditions, Violation, World
from tests.sim.seeds import assert_caught, seed_range

pytestmark = proves("E1", "E2")

NODES = ("n1", "n2", "n3")
TTL, KEEPALIVE_INTERVAL = 1.0, 0.2


@dataclass(frozen=True)
class Rules:
    """The rules of the bucket protocol. A test can disable each of them."""

    waits_for_earlier_leaders: bool = True
    counts_unconfirmed_grants: bool = True
    closes_first: bool = True
    one_term: bool = True


@dataclass(frozen=True)
class KeepAlive:
    node: str
    boot: int
    seq: int
    confirmed: tuple[int, int]
    open_buckets: int
    sent_at: float


@dataclass(frozen=True)
class Grant:
    boot: int
    keepalive_sent_at: float
    age: float
    term: int
    number: int
    buckets: int


class Guard:
    """The node's side of the protocol. Its kernel blocks the address when the latest grant expires."""

    def __init__(self, farm: Farm, name: str) -> None:
        self.farm, self.name = farm, name
        self.clock: Clock = farm.world.drifting_clock()
        self.boot = self.seq = 0
        self.frozen = False
        self.until = 0.0
        self.open_buckets = 0
        self.latest_grant = (0, 0)

    def send_keepalive(self) -> None:
        world = self.farm.world
        if not self.frozen:
            self.seq += 1
            keepalive = KeepAlive(
                self.name, self.boot, self.seq, self.latest_grant, self.active_buckets(), self.clock.to_local(world.now)
            )
            for leader in self.farm.leaders:
                world.send(self.name, leader.name, lambda to=leader: to.receive_keepalive(keepalive))
        world.at(world.now + self.clock.true_duration(KEEPALIVE_INTERVAL), self.send_keepalive)

    def active_buckets(self) -> int:
        return self.open_buckets if self.clock.to_local(self.farm.world.now) < self.until else 0

    def receive_grant(self, grant: Grant) -> None:
        """Apply a grant: close buckets first, then extend the lease, then open buckets."""
        if self.frozen or grant.boot != self.boot or (grant.term, grant.number) <= self.latest_grant:
            return
        self.latest_grant = grant.term, grant.number
        expires_at = grant.keepalive_sent_at + TTL - grant.age
        if expires_at > self.clock.to_local(self.farm.world.now):
            self.open_buckets = grant.buckets if self.farm.rules.closes_first else self.open_buckets | grant.buckets
            self.until = max(self.until, expires_at)
        self.farm.check()

    def restart(self) -> None:
        """Restart the guard, which closes all buckets."""
        self.boot, self.open_buckets, self.latest_grant, self.frozen = self.boot + 1, 0, (0, 0), False


class IgnoresUnconfirmedGrants(BucketTracker):
    """A tracker that considers only a node's latest report."""

    def _effective_buckets(self, node):
        return super()._effective_buckets(node) & node.reported


class Leader:
    """The leader's side of the protocol, built on the real ``BucketTracker``."""

    def __init__(self, farm: Farm, term: int, silent_since: float) -> None:
        self.farm, self.term, self.name = farm, term, f"s{term}"
        self.clock = farm.world.drifting_clock()
        self.number = 0
        self.deposed_at: float | None = None
        earlier = (
            self.clock.to_local(silent_since) + add_clock_drift_margin(TTL)
            if farm.rules.waits_for_earlier_leaders
            else 0.0
        )
        self.tracker = (BucketTracker if farm.rules.counts_unconfirmed_grants else IgnoresUnconfirmedGrants)(earlier)
        self.tracker.add_nodes(frozenset(NODES))
        self.latest_keepalives: dict[str, tuple[int, int]] = {}

    def receive_keepalive(self, keepalive: KeepAlive) -> None:
        now = self.clock.to_local(self.farm.world.now)
        if (keepalive.boot, keepalive.seq) <= self.latest_keepalives.get(keepalive.node, (-1, 0)):
            return
        self.latest_keepalives[keepalive.node] = keepalive.boot, keepalive.seq
        term, number = keepalive.confirmed
        if term == self.term or not self.farm.rules.one_term:
            self.tracker.on_keepalive(keepalive.node, str(keepalive.boot), number, keepalive.open_buckets)
        proof_time = now if self.deposed_at is None else min(now, self.clock.to_local(self.deposed_at))
        if now - proof_time >= TTL:
            return
        self.number += 1
        expires_at = proof_time + add_clock_drift_margin(TTL)
        share = self.farm.shares.get(keepalive.node, 0)
        buckets = self.tracker.grant(keepalive.node, self.number, share, now, expires_at)
        grant = Grant(keepalive.boot, keepalive.sent_at, now - proof_time, self.term, self.number, buckets)
        guard = self.farm.guards[keepalive.node]
        self.farm.world.send(self.name, keepalive.node, lambda: guard.receive_grant(grant))


class Farm:
    """Three nodes and a changing sequence of leaders."""

    def __init__(self, seed: int, rules: Rules) -> None:
        self.rules = rules
        self.world = World(seed, network=NetworkConditions(loss=0.1, duplicate=0.1, delay=0.2, max_delay=2.5))
        self.shares = distribute_buckets({}, dict.fromkeys(NODES, 1))
        self.leaders = [Leader(self, 1, 0.0)]
        self.guards = {name: Guard(self, name) for name in NODES}
        for guard in self.guards.values():
            guard.send_keepalive()

    def check(self) -> None:
        taken = 0
        for name, guard in self.guards.items():
            if both := taken & guard.active_buckets():
                raise Violation(f"{both.bit_count()} buckets are open on {name} and on another node")
            taken |= guard.active_buckets()

    def inject_fault(self) -> None:
        """Inject one random fault and schedule the next."""
        world, rng = self.world, self.world.rng
        guard = self.guards[rng.choice(NODES)]
        match rng.choice(("weights", "weights", "leader", "freeze", "restart", "cut")):
            case "weights":
                self.shares = distribute_buckets(self.shares, {name: rng.choice((0, 1, 1, 3)) for name in NODES})
            case "leader":
                self.leaders[-1].deposed_at = world.now
                self.leaders = [*self.leaders[-2:], Leader(self, self.leaders[-1].term + 1, world.now)]
            case "freeze":
                guard.frozen = True
                world.at(world.now + rng.uniform(0.1, 3.0), lambda: setattr(guard, "frozen", False))
            case "restart":
                guard.restart()
            case "cut":
                links = {(guard.name, leader.name) for leader in self.leaders}
                world.cuts |= links
                world.at(world.now + rng.uniform(0.1, 3.0), lambda: world.cuts.difference_update(links))
        world.at(world.now + rng.expovariate(1.0), self.inject_fault)


def run_simulation(seed: int, rules: Rules) -> Farm:
    farm = Farm(seed, rules)
    farm.inject_fault()
    farm.world.run(60.0)
    return farm


def test_bucket_is_never_open_on_two_nodes() -> None:
    for seed in seed_range(40):
        run_simulation(seed, Rules())


def test_every_node_serves_its_share_without_faults() -> None:
    farm = Farm(1, Rules())
    farm.world.network = NetworkConditions()
    farm.world.run(5.0)
    assert {name: guard.active_buckets() for name, guard in farm.guards.items()} == farm.shares
    farm.shares = distribute_buckets(farm.shares, {"n1": 1, "n3": 3})
    farm.world.run(6.0)
    assert {name: guard.active_buckets() for name, guard in farm.guards.items()} == {**farm.shares, "n2": 0}


def test_buckets_of_dead_node_open_elsewhere_after_its_lease_expires() -> None:
    farm = Farm(1, Rules())
    farm.world.network = NetworkConditions()
    farm.world.run(5.0)
    farm.guards["n2"].frozen = True
    farm.shares = distribute_buckets(farm.shares, {"n1": 1, "n3": 1})
    farm.world.run(5.0 + add_clock_drift_margin(TTL) + 2 * KEEPALIVE_INTERVAL)
    assert farm.guards["n1"].active_buckets() | farm.guards["n3"].active_buckets() == ALL_BUCKETS


@pytest.mark.parametrize("rule", [field.name for field in fields(Rules)])
def test_disabling_any_rule_is_detected(rule: str) -> None:
    assert_caught(run_simulation, replace(Rules(), **{rule: False}), Rules(), range(400))
