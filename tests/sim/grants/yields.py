"""A mixin for the simulations of a pair, in which a broken node yields its groups.

See docs/development/architecture/pairs.md.
"""

from functools import partial

from hasys.model.node_fault import NodeFault
from tests.sim.grants.arbiter import ArbiterThread


class Yielding:
    """Lets the nodes in ``broken`` yield as soon as the protocol allows it, even while a leader answers."""

    fault, withdrawal_probability = NodeFault.DISK, 0.0

    def __init__(self, *args, **kwargs):
        self.broken, self.arbiter_locks, self.yield_count = set(), {}, 0
        super().__init__(*args, **kwargs)
        self.check_guards()

    def thread_class(self, simulation, guard):
        self.arbiter_locks[guard.node] = ArbiterThread(simulation, guard).locks

    def policy_of(self, node):
        """Return the node's arbiter locks or gateway rights, or None if its policy has no yields."""
        return self.arbiter_locks.get(node) or self.processes[node].rights

    def check_guards(self):
        for node in self.nodes:
            if guard := self.machines[node].guard:
                guard.execute(partial(self.step_aside, guard))
        self.later(self.ttl / 4, self.check_guards)

    def step_aside(self, guard):
        policy, is_broken = self.policy_of(guard.node), guard.node in self.broken
        if policy is None:
            return
        policy.yields.ready = set(self.groups)
        policy.yields.fault = self.fault if is_broken else NodeFault.NONE
        policy.yields.broken = guard.holder.tokens().keys() - guard.holder.overrides().keys() if is_broken else set()
        for group in sorted(policy.yields.broken & guard.holder.held_groups().keys()):
            if policy.can_yield(group, guard.time()):
                self.yield_count += 1
                yield from guard.apply_effects(policy.yields.begin(group, "broken"))
        for group in sorted(policy.yields.completed()):
            if self.world.rng.random() < self.withdrawal_probability:  # Safety must not depend on the moment.
                policy.yields.end(group)
                policy.interrupted.add(group)

    def inject_fault(self):
        rng = self.world.rng
        self.fault, self.withdrawal_probability = (
            rng.choice((NodeFault.DISK, NodeFault.SERVICE)),
            rng.choice((0.0, 0.4)),
        )
        node = rng.choice(self.nodes)
        self.broken.add(node)
        self.later(rng.uniform(0.5, 4.0) * self.ttl, partial(self.broken.discard, node))
        if rng.random() < 0.5:
            self.link(node)
        super().inject_fault()
