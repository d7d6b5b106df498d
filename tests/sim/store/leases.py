"""Simulated guards: the real ``LeaseHolder`` on a machine whose kernel blocks the address when the lease expires."""

from typing import TYPE_CHECKING

from hasys.lease.holder_actions import Effect, Extend, Permit, Revoke, StaleEpoch
from hasys.lease.holder_state import HolderState, PlannedGroup
from hasys.lease.wire import DatagramRefused, Grant, KeepAlive

if TYPE_CHECKING:
    from tests.sim.store.world import Member, StoreWorld

CLUSTER = "sim"


class Guard:
    """One run of a guard. It stops when its machine loses power, not when the store crashes."""

    def __init__(self, world: StoreWorld, member: Member, boots: int) -> None:
        self.world, self.member = world, member
        self.alive = True
        self._plans: dict[str, PlannedGroup] = {}
        self.holder = world.components.holder(
            CLUSTER, member.name, tuple(world.machines), world.timing, f"{member.name}-{boots}",
            lambda: world.client_rng.getrandbits(64), HolderState({}, {}), {},
        )  # fmt: skip
        self._wake_at = 0.0
        self._schedule_wakeup(0.0)

    def _now(self) -> float:
        return self.member.to_local(self.world.now)

    def _schedule_wakeup(self, delay: float) -> None:
        self._wake_at = at = self.world.now + delay
        self.world.at(delay, lambda: self._wake(at))

    def _wake(self, at: float) -> None:
        if not self.alive or at != self._wake_at:
            return
        if self.world.is_frozen(self.member):
            self._schedule_wakeup(self.member.frozen_until - self.world.now)
            return
        self._apply_effects(self.holder.expire(self._now()))
        if self.holder.schedule.is_due(self._now()):
            self._run_agent()
            message, targets = self.holder.make_keepalive(self._now())
            for store in targets:
                self.world.send_datagram(self.member.name, store, lambda m: m.on_keepalive(message))
        self._schedule_wakeup(max(0.0, self.holder.next_wakeup(self._now()) - self._now()) / self.member.rate + 1e-6)

    def receive_grant(self, grant: Grant) -> None:
        if self.alive:
            self._apply_effects(self.holder.on_grant(grant, self._now()))
            self._schedule_wakeup(
                max(0.0, self.holder.next_wakeup(self._now()) - self._now()) / self.member.rate + 1e-6
            )

    def power_off(self) -> None:
        self.alive = False
        self.world.leases.on_power_off(self.member.name)

    def _apply_effects(self, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case Permit(group, epoch, _, until):
                    self._record_held(group, epoch, until)
                case Extend(untils):
                    for group, until in untils.items():
                        holding = self.holder.held_groups().get(group)
                        if holding is not None:
                            self._record_held(group, holding.epoch, until)
                case Revoke(group, epoch, _):
                    self._release(group, epoch)

    def _record_held(self, group: str, epoch: int, until: float) -> None:
        self.world.leases.on_held(group, self.member.name, self.world.now, self.member.to_true(until), epoch)
        self.world.log(f"{self.member.name} may act for {group} at epoch {epoch}")

    def _release(self, group: str, epoch: int) -> None:
        self.world.leases.on_released(group, self.member.name)
        plan = self._plans.get(group)
        if plan is not None and plan.epoch <= epoch:
            del self._plans[group]
        self._apply_effects(self.holder.on_released(group, epoch, self._now()))

    def _run_agent(self) -> None:
        """Register the plans from a reachable store, which may be stale, and gracefully stop groups that have moved
        away.
        """
        name, cuts = self.member.name, self.world.cuts
        reachable = [m for m in self.world.members() if not cuts & {(name, m.name), (m.name, name)}]
        stores = [m for m in reachable if m.core is not None and m.assignments is not None]
        if not stores:
            return
        assigned = self.world.client_rng.choice(stores).assignments
        assert assigned is not None
        for group, assignment in assigned().groups.items():
            current = self._plans.get(group)
            if assignment.node == self.member.name:
                self._register_plan(group, PlannedGroup(assignment.epoch, assignment.version), current)
            elif (
                assignment.previous_node == self.member.name
                and current is not None
                and current.epoch <= assignment.previous_epoch
            ):
                self._release(group, assignment.previous_epoch)

    def _register_plan(self, group: str, desired: PlannedGroup, current: PlannedGroup | None) -> None:
        if current == desired or (current is not None and current.epoch > desired.epoch):
            return
        try:
            _, effects = self.holder.register_plan(group, desired.epoch, desired.version, self._now())
        except StaleEpoch:
            return
        self._plans[group] = desired
        self._apply_effects(effects)


def handle_keepalive(member: Member, message: KeepAlive) -> None:
    """Process a guard's keep-alive on a store."""
    if member.core is None or member.grantor is None or member.assignments is None:
        return
    now = member.to_local(member.world.now)
    try:
        grant = member.grantor.on_keepalive(message, now, member.core.leadership_proof(), member.assignments())
    except DatagramRefused:
        return
    if grant is not None:
        send_grant(member, grant)
    push_grants(member)


def push_grants(member: Member) -> None:
    """Send the grants and revocations that the current assignments make due."""
    if member.core is None or member.grantor is None or member.assignments is None:
        return
    now = member.to_local(member.world.now)
    proof = member.core.leadership_proof()
    for grant in member.grantor.due_grants(now, proof, member.assignments()):
        send_grant(member, grant)
    due = member.grantor.next_grantable_at(now, member.assignments())
    if due is not None and due > now and due != member.push_at:
        member.push_at, incarnation = due, member.incarnation
        member.world.at(
            (due - now) / member.rate + 1e-6, lambda: push_grants(member) if member.incarnation == incarnation else None
        )


def send_grant(member: Member, grant: Grant) -> None:
    def arrive(target: Member) -> None:
        if target.guard is not None:
            target.guard.receive_grant(grant)

    member.world.send_datagram(member.name, grant.node, arrive)
