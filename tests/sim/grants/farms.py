"""Simulate a farm next to a Mirror group. Each node has one instance, and buckets move while faults occur."""

from collections.abc import Callable, Iterable, Mapping

from hasys.lease.bucket_ownership import BucketTracker
from hasys.lease.farm_grants import FarmGrantor
from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import SetBuckets
from hasys.lease.holder_farm_buckets import FarmInstances
from hasys.lease.leader_view_of_guards import LeadershipProof
from hasys.lease.wire import Grant, KeepAlive
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.model.farm_names import instance_name, is_instance
from hasys.placement.bucket_distribution import distribute_buckets
from tests.sim.grants.arbiter import ArbiterSimulation
from tests.sim.grants.consensus import Store
from tests.sim.grants.guard import Guard
from tests.sim.grants.simulation import Components, LeaseSimulation
from tests.sim.grants.state import Assign, Command, SetShares
from tests.sim.grants.tokens import TwoNodeSimulation
from tests.sim.grants.world import Violation

FARM = "web"


class FarmSimulation(LeaseSimulation):
    """One random history of a cluster with a farm."""

    mirrors: tuple[str, ...] = ("db",)

    def configure(self) -> None:
        super().configure()
        self.weights = dict.fromkeys(self.nodes, 1)
        self.groups = (*self.mirrors, *(instance_name(FARM, node) for node in self.nodes))

    @property
    def movable_groups(self) -> tuple[str, ...]:
        return self.mirrors

    # ------------------------------------------------------------------ The leader's controller

    def next_command(self, store: Store, group: str) -> Command | None:
        if not is_instance(group):
            return super().next_command(store, group)
        assignment, node = store.state.groups.get(group), group.removeprefix(f"{FARM}@")
        if assignment is None:
            return Assign(group, 0, node, True)
        if store.grantor.facts(store.time())[node].released.get(group, -1) >= assignment.epoch:
            return Assign(group, assignment.epoch, node, True)
        return self.plan_shares(store) if node == self.nodes[-1] else None

    def plan_shares(self, store: Store) -> Command | None:
        """Return a command that distributes the buckets by weight among the healthy nodes, or ``None``.

        A new distribution starts only when the previous one is complete or a node is lost.
        """
        facts = store.grantor.facts(store.time())
        current = {
            n: store.state.groups[instance_name(FARM, n)].share
            for n in self.nodes
            if instance_name(FARM, n) in store.state.groups
        }
        healthy_weights = {
            n: self.weights[n] for n in self.nodes if facts[n].confirming and instance_name(FARM, n) in facts[n].serving
        }
        complete = all(
            not facts[n].open_buckets.get(instance_name(FARM, n), 0) & ~share for n, share in current.items()
        )
        lost = any(share and n not in healthy_weights for n, share in current.items())
        desired = {**dict.fromkeys(current, 0), **distribute_buckets(current, healthy_weights)}
        return (
            SetShares(FARM, tuple(desired.items()))
            if healthy_weights and (complete or lost) and desired != current
            else None
        )

    # ------------------------------------------------------------------ Faults

    def inject_fault(self) -> None:
        """Inject one random fault. Half of the faults concern the farm."""
        rng = self.world.rng
        if rng.random() < 0.5:
            super().inject_fault()
        elif rng.random() < 0.6:
            self.weights = {node: rng.choice((0, 1, 1, 3)) for node in self.nodes}
            self.world.log(f"FAULT weights {self.weights}")
        else:
            self.set_application_health(rng.choice(self.nodes), healthy=False)
            recovery_time = self.world.now + rng.uniform(0.01, 1.5) * self.ttl
            self.world.at(
                recovery_time, lambda: [self.set_application_health(node, healthy=True) for node in self.nodes]
            )

    def set_application_health(self, node: str, *, healthy: bool) -> None:
        """Report the application's health to the guard, as the monitor and the agent would."""
        guard = self.machines[node].guard
        if guard is not None and guard.application_healthy != healthy:
            self.world.log(f"FAULT the application of {node} {'works' if healthy else 'fails'}")
            guard.application_healthy = healthy
            guard.execute(guard.report_readiness)

    def heal(self) -> None:
        super().heal()
        for node in self.nodes:
            self.set_application_health(node, healthy=True)

    # ------------------------------------------------------------------ Final checks

    def check_settled(self) -> None:
        """Check that every bucket is open on the node that it is assigned to."""
        super().check_settled()
        served = self.world.served_buckets(FARM)
        expected = {group: assignment.share for group, assignment in self.final.groups.items() if is_instance(group)}
        if served != expected or sum(served.values()) != ALL_BUCKETS:
            counts = {group: (served.get(group, 0).bit_count(), share.bit_count()) for group, share in expected.items()}
            raise Violation(
                f"E2: open and wanted buckets differ {self.recovery_ttls} TTL after the last fault: {counts}"
            )


class TwoNodeFarmSimulation(FarmSimulation, TwoNodeSimulation):
    """A farm without a witness under the ``safe`` policy. An isolated node keeps its buckets and gains no others."""


class ArbiterFarmSimulation(FarmSimulation, ArbiterSimulation):
    """A farm with an arbiter disk. A node that holds the lock of the other node's instance also serves its clients."""

    def standby_groups(self, node: str) -> Mapping[str, float]:
        return {group: seconds for group, seconds in super().standby_groups(node).items() if not is_instance(group)}


class OutageMeter:
    """Measures by continuous polling how long each bucket has been open on no node."""

    def __init__(self, simulation: FarmSimulation) -> None:
        self.world = simulation.world
        self.closed_since = dict[int, float]()
        self.longest = 0.0

    def measure(self, seconds: float, step: float = 0.002) -> float:
        """Run for ``seconds`` and return the longest outage of any bucket, in true seconds."""
        deadline, self.longest = self.world.now + seconds, 0.0
        while self.world.now < deadline:
            self.world.run(self.world.now + step)
            closed = ALL_BUCKETS & ~sum(self.world.served_buckets(FARM).values())
            self.closed_since = {
                b: self.closed_since.get(b, self.world.now - step)
                for b in range(ALL_BUCKETS.bit_length())
                if closed >> b & 1
            }
            self.longest = max([self.longest, *(self.world.now - since for since in self.closed_since.values())])
        return self.longest


# ---------------------------------------------------------------------- Mutations


def grantor_factory(
    farms: type[FarmGrantor] = FarmGrantor, buckets: type[BucketTracker] = BucketTracker
) -> Callable[..., Grantor]:
    """Return a factory of grantors that use the given farm and bucket classes."""

    class CustomFarmGrantor(farms):  # type: ignore[misc, valid-type]
        tracker_class = buckets

    def make_grantor(*args: object, **kwargs: object) -> Grantor:
        grantor = Grantor(*args, **kwargs)  # type: ignore[arg-type]
        grantor._farms = CustomFarmGrantor(
            lambda: grantor._earlier_expiry(0.0), grantor._fenced_boots, frees_on_expiry=True
        )
        return grantor

    return make_grantor


def holder_factory(instances_class: type[FarmInstances]) -> Callable[..., LeaseHolder]:
    """Return a factory of lease holders that use the given class for their farm instances."""

    def make_holder(*args: object, **kwargs: object) -> LeaseHolder:
        holder = LeaseHolder(*args, **kwargs)  # type: ignore[arg-type]
        holder.instances = instances_class()
        return holder

    return make_holder


class ForgetsGrants(BucketTracker):
    """Considers only the latest report and ignores grants that are still in flight."""

    def grant(self, node: str, seq: int, share: int, now: float, expires_at: float) -> int:
        granted = super().grant(node, seq, share, now, expires_at)
        self._nodes[node].unconfirmed.clear()
        self._update_totals(node)
        return granted


class ForgetsEarlierLeaders(BucketTracker):
    """Assumes that a node that has not reported in this term has no open buckets."""

    def add_nodes(self, nodes: Iterable[str]) -> None:
        super().add_nodes(nodes)
        for node in nodes:
            self._mark_reported(node, self._nodes[node])


class TrustsReports(BucketTracker):
    """Lets a node keep a bucket that it reports as open, even if the bucket was granted to another node."""

    def grantable(self, node: str, share: int, now: float) -> int:
        state = self._nodes.get(node)
        return super().grantable(node, share, now) | (share & state.reported if state else 0)


class ExpiresGrantsEarly(BucketTracker):
    """Treats a grant as expired after about four fifths of its lifetime."""

    def grant(self, node: str, seq: int, share: int, now: float, expires_at: float) -> int:
        return super().grant(node, seq, share, now, expires_at - 0.25)


class TrustsStaleKeepAlives(Grantor):
    """Also accepts a keep-alive that confirms no grant of the current term."""

    def on_keepalive(
        self, keepalive: KeepAlive, now: float, proof: LeadershipProof | None, assignments: object
    ) -> Grant | None:
        if proof is not None and self._proof is not None and keepalive.instances:
            self._farms.on_keepalive(keepalive, self._guards)
        return super().on_keepalive(keepalive, now, proof, assignments)  # type: ignore[arg-type]


class NeverCloses(FarmInstances):
    """Lets a grant open buckets but never close any."""

    def on_grant(self, grant: Grant) -> tuple[list[SetBuckets], list[SetBuckets]]:
        before = dict(self._granted)
        closing, opening = super().on_grant(grant)
        for group, (owned, whole) in before.items():
            current = self._granted.get(group, (0, 0))
            self._granted[group] = owned | current[0], whole | current[1]
        return [], [SetBuckets(group, *self._granted[group]) for group in {s.group for s in closing + opening}]


class AcceptsStaleGrants(FarmInstances):
    """Lets a superseded grant reopen its buckets."""

    def on_grant(self, grant: Grant) -> tuple[list[SetBuckets], list[SetBuckets]]:
        self.share_seq = 0 if grant.share_seq else self.share_seq
        return super().on_grant(grant)


class ReopensBuckets(FarmInstances):
    """Reopens the previous buckets as soon as the application is healthy again."""

    def set_ready(self, instance: str, *, ready: bool) -> list[SetBuckets]:
        granted = self._granted.get(instance, (0, 0))
        self._previous_grants = {**getattr(self, "_previous_grants", {}), **({instance: granted} if granted[0] else {})}
        shares = super().set_ready(instance, ready=ready)
        if ready and instance in self._previous_grants:
            self._granted[instance] = self._previous_grants.pop(instance)
            return [SetBuckets(instance, *self._granted[instance])]
        return shares


class IgnoresOpenBuckets(Guard):
    """A guard that does not check at startup which buckets its predecessor left open."""

    def adopt_open_buckets(self) -> None:
        pass


class OpenBucketsSimulation(FarmSimulation):
    """A farm history whose guards are :class:`IgnoresOpenBuckets`."""

    guard_class = IgnoresOpenBuckets


MUTATIONS: Mapping[str, Callable[[int], FarmSimulation]] = {
    "forgets-grants": lambda seed: FarmSimulation(seed, Components(grantor=grantor_factory(buckets=ForgetsGrants))),
    "forgets-earlier-leaders": lambda seed: FarmSimulation(
        seed, Components(grantor=grantor_factory(buckets=ForgetsEarlierLeaders))
    ),
    "counts-too-short": lambda seed: FarmSimulation(
        seed, Components(grantor=grantor_factory(buckets=ExpiresGrantsEarly))
    ),
    "never-closes": lambda seed: FarmSimulation(seed, Components(holder=holder_factory(NeverCloses))),
    "opens-again": lambda seed: FarmSimulation(seed, Components(holder=holder_factory(ReopensBuckets))),
    "leaves-open": OpenBucketsSimulation,
}
"""Each mutation breaks one part of the bucket rule, and random histories detect it quickly."""


def run_simulation(seed: int, make_simulation: Callable[[int], FarmSimulation] = FarmSimulation) -> FarmSimulation:
    simulation = make_simulation(seed)
    simulation.run()
    return simulation
