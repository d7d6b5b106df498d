"""A farm whose datagrams the test delivers one by one, with the real grantor and holders and instantaneous kernels."""

import itertools
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from hasys.lease.assignments import Assignments, GroupAssignment
from hasys.lease.grantor import Grantor
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import Effect, SetBuckets
from hasys.lease.wire import Grant, KeepAlive
from hasys.model.farm_bucket_sets import ALL_BUCKETS
from hasys.model.farm_names import instance_name
from hasys.model.timing import LEGACY_PROFILES
from hasys.store.interfaces import LeadershipProof
from tests.sim.grants.world import Violation

TIMING = LEGACY_PROFILES["default"]
NODES = ("n1", "n2", "n3")
LOW_BUCKETS, HIGH_BUCKETS = (1 << 128) - 1, ALL_BUCKETS & ~((1 << 128) - 1)
FIRST_EIGHT_BUCKETS = 0xFF


@dataclass
class FarmNode:
    """A guard whose kernel applies every effect immediately."""

    name: str
    holder: LeaseHolder
    effects: list[Effect] = field(default_factory=list)
    """The effects of the latest grant."""
    draining_buckets: int = 0
    """The buckets that this node has given up but that clients still use."""

    @property
    def instance(self) -> str:
        return instance_name("web", self.name)

    def open_buckets(self) -> int:
        return self.holder.instances.open_buckets().get(self.instance, 0)

    def make_keepalive(self, now: float) -> KeepAlive:
        instances = self.holder.instances
        return replace(
            self.holder.make_keepalive(now)[0],
            instances=instances.states_for_keepalive(),
            share_seq=instances.share_seq,
        )

    def apply(self, effects: list[Effect]) -> None:
        self.effects = effects
        for effect in effects:
            if isinstance(effect, SetBuckets):
                self.holder.instances.record_open_buckets(effect.group, effect.owned, self.draining_buckets)

    def set_ready(self, *, ready: bool = True) -> None:
        self.apply([*self.holder.instances.set_ready(self.instance, ready=ready)])


class ManualFarm:
    """Three nodes at feature level 10 that share one clock, with a leader that need not wait for an earlier one.

    The farm raises :class:`Violation` when a bucket is open on two nodes.
    """

    def __init__(
        self,
        make_grantor: Callable[..., Grantor] = Grantor,
        make_holder: Callable[..., LeaseHolder] = LeaseHolder,
        **shares: int,
    ) -> None:
        nonces = itertools.count(1)
        self.make_grantor, self.grantor = make_grantor, make_grantor("c", "n1", NODES, TIMING)
        self.nodes = {n: FarmNode(n, make_holder("c", n, NODES, TIMING, "b1", lambda: next(nonces))) for n in NODES}
        self.now, self.silent_since, self.term, self.version = 100.0, 0.0, 1, 0
        self.set_shares(**shares)
        for node in self.nodes.values():
            node.holder.register_plan(node.instance, 1, 7, self.now)

    def set_shares(self, **shares: int) -> None:
        self.version += 1
        self.assignments = Assignments({
            instance_name("web", n): GroupAssignment(n, 1, version=7, farm="web", share=shares.get(n, 0)) for n in NODES
        })  # fmt: skip

    def leadership_proof(self) -> LeadershipProof:
        return LeadershipProof(self.term, self.version, self.now, self.silent_since)

    def change_leader(self) -> None:
        """Make another store the leader."""
        self.grantor = self.make_grantor("c", "n2", NODES, TIMING)
        self.term, self.silent_since = self.term + 1, self.now

    def receive_keepalive(self, name: str, keepalive: KeepAlive | None = None) -> Grant:
        """Pass a keep-alive, which may be an old one, to the leader and return its grant."""
        self.now += 0.001
        message = keepalive or self.nodes[name].make_keepalive(self.now)
        grant = self.grantor.on_keepalive(message, self.now, self.leadership_proof(), self.assignments)
        assert grant is not None
        return grant

    def deliver(self, grant: Grant) -> None:
        """Deliver ``grant`` to its node."""
        node = self.nodes[grant.node]
        node.apply(node.holder.on_grant(grant, self.now))
        self.check()

    def exchange(self, *names: str) -> None:
        """Send a keep-alive from each named node and deliver the reply."""
        for name in names:
            self.deliver(self.receive_keepalive(name))

    def wait(self, seconds: float, *names: str) -> None:
        """Advance the clock while only the named nodes send keep-alives."""
        deadline = self.now + seconds
        while self.now < deadline:
            self.now += min(TIMING.keepalive, deadline - self.now)
            self.exchange(*names)

    def push(self) -> list[str]:
        """Deliver all grants that are due, and return the nodes that received one."""
        self.now += 0.001
        pushes = self.grantor.due_grants(self.now, self.leadership_proof(), self.assignments)
        for grant in pushes:
            self.deliver(grant)
        return [grant.node for grant in pushes]

    def start_serving(self, *names: str) -> None:
        for name in names:
            self.exchange(name, name)
            self.nodes[name].set_ready()
        self.exchange(*names, *names)

    def check(self) -> None:
        taken = 0
        for node in self.nodes.values():
            held = node.holder.held_groups().get(node.instance)
            buckets = node.open_buckets() if held is not None and held.until > self.now else 0
            if both := taken & buckets:
                raise Violation(f"E1: {both.bit_count()} buckets are open on {node.name} and on another node")
            taken |= buckets

    def open_buckets(self) -> dict[str, int]:
        return {name: node.open_buckets() for name, node in self.nodes.items()}
