"""Model a node's guard: the real ``LeaseHolder``, a simulated kernel, a run directory and a compliant agent.

Like the real guard, the model is single-threaded. Input that arrives while it is busy or frozen is queued. It can be
frozen at any step.
"""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace

from hasys.lease.frozen_groups import FreezeScope
from hasys.lease.group_hold_rules import HoldBasis
from hasys.lease.holder import LeaseHolder
from hasys.lease.holder_actions import (
    Effect,
    Extend,
    Freeze,
    OverrideRenewalStopped,
    Permit,
    Revoke,
    SetBuckets,
    StaleEpoch,
    StopFrozen,
    Thaw,
    TokenAcquired,
    TokenDropped,
)
from hasys.lease.holder_state import HolderState, PlannedGroup, QuorumOverride
from hasys.lease.wire import Grant, KeepAlive
from hasys.model.errors import Refused
from hasys.model.farm_names import is_instance
from tests.sim.grants import rights
from tests.sim.grants.kernel import FilterModel, Kernel, LeaseExpired
from tests.sim.grants.state import ClusterState
from tests.sim.grants.world import Clock, Violation, World

Work = Callable[[], Iterator[None]]
FROZEN_STOP_SECONDS = 0.5
"""How long a stop that the holder requests takes. Several grants arrive meanwhile."""


@dataclass
class RunDir:
    """The guard's files under ``/run``. They survive a restart of the guard but not a reboot."""

    released_epochs: dict[str, int] = field(default_factory=dict)
    plans: dict[str, PlannedGroup] = field(default_factory=dict)
    overrides: dict[str, QuorumOverride] = field(default_factory=dict)
    tokens: dict[str, int] = field(default_factory=dict)
    taken_over: set[str] = field(default_factory=set)
    """The groups whose override comes from a takeover rather than from an operator."""
    up_to_date: bool = False
    frozen: set[str] = field(default_factory=set)


@dataclass
class GuardEnvironment:
    """The services and settings that the simulation provides to a guard."""

    stores: tuple[str, ...]
    send: Callable[[str, KeepAlive], None]
    """Sends a keep-alive from this node to a store."""
    read_state: Callable[[], ClusterState | None]
    """Returns the agent's view of some store, which is as stale as that store."""
    make_holder: Callable[[str, str, HolderState, dict[str, float]], LeaseHolder]
    """Creates the holder from the node name, the boot ID, the restored state and the remaining lease times."""
    make_filter: Callable[[Kernel], FilterModel]
    assigned_node: Callable[[str, int], str | None]
    """Returns the node that the committed log assigned a group to in an epoch. The checks use it as ground truth."""
    stop_seconds: Callable[[], float]
    freeze_probability: float
    """The probability of a freeze at each interruptible step."""
    longest_freeze: float
    token_disk: TokenDisk | None = None
    """The ownership tokens in a two-voter cluster. They survive a power loss."""


@dataclass
class TokenDisk:
    """The token files of one node.

    A guard thread writes them in order, after a delay. A write is lost if the guard dies first.
    """

    content: dict[str, int]
    write_seconds: Callable[[], float]
    """Returns the duration of one write."""
    on_written: Callable[[], None]
    """Checks the invariants of the disks after each write."""


class Guard:
    """One run of the guard process."""

    def __init__(
        self, world: World, node: str, kernel: Kernel, run_dir: RunDir, boot: str, setup: GuardEnvironment
    ) -> None:
        self.world, self.node, self.kernel, self.run_dir, self.setup = world, node, kernel, run_dir, setup
        self.clock: Clock = kernel.clock
        self.alive = True
        self.is_busy = False
        """Whether a work item is in progress. ``interrupted_work`` holds its remaining steps."""
        self.interrupted_work: Iterator[None] | None = None
        self.frozen_until = 0.0
        self.thawed_to_stop: set[str] = set()
        self.inbox: deque[Work] = deque()
        self.stopping: dict[str, tuple[int, float]] = {}
        """For each group that is stopping, its epoch and the local time at which the graceful stop finishes."""
        self.newest_grant = (-1, -1)
        self.filter = setup.make_filter(kernel)
        plans = {
            g: replace(p, epoch=run_dir.overrides[g].epoch) if g in run_dir.overrides else p
            for g, p in run_dir.plans.items()
        }
        restored = HolderState(dict(run_dir.released_epochs), plans, dict(run_dir.overrides))
        self.holder = setup.make_holder(node, boot, restored, kernel.remaining())
        self.holder.get_freeze_scope = self.freeze_scope
        self.wake_at = -1.0
        self.token_writes: deque[tuple[str, int, bool]] = deque()
        """The queued token writes, as group, token epoch, and whether the token is to exist."""
        for group, epoch in self.holder.tokens().items():
            self.queue_token_write(group, epoch, exists=True)
        self.application_healthy = True
        """Whether the application of this node's farm instances is healthy."""
        if kernel.open_buckets:
            self.adopt_open_buckets()
        if revoked := [e for group in sorted(run_dir.frozen) for e in self.holder.revoke_group(group, "restarted")]:
            self.execute(lambda: self.apply_effects(revoked))
        self.execute(self.wake)

    def freeze_scope(self, group: str) -> FreezeScope:
        has_run = group in self.kernel.elements
        return FreezeScope.ALWAYS if self.world.freezes_groups and has_run else FreezeScope.NEVER

    def time(self) -> float:
        return self.clock.to_local(self.world.now)

    # ------------------------------------------------------------------ Process model

    def execute(self, work: Work) -> None:
        if self.alive:
            self.inbox.append(work)
            if not self.is_busy and self.world.now >= self.frozen_until:
                self.drain_inbox()

    def drain_inbox(self) -> None:
        while self.alive and self.inbox and not self.is_busy:
            self.resume(self.inbox.popleft()())
        if self.alive and not self.is_busy:
            self.schedule_wakeup()

    def resume(self, steps: Iterator[None]) -> None:
        """Continue one work item until it ends or the process freezes between two steps."""
        self.is_busy = False
        for _ in steps:
            if self.world.now < self.frozen_until:
                break
            just_thawed = self.setup.freeze_probability and self.world.now == self.frozen_until
            if self.world.rng.random() < (0.3 if just_thawed else self.setup.freeze_probability):
                self.frozen_until = self.world.now + self.world.rng.uniform(0.0, self.setup.longest_freeze)
                break
        else:
            return
        self.is_busy, self.interrupted_work = True, steps
        self.world.at(self.frozen_until, self.thaw)

    def freeze(self, seconds: float) -> None:
        self.frozen_until = max(self.frozen_until, self.world.now + seconds)
        self.world.at(self.frozen_until, self.thaw)

    def thaw(self) -> None:
        """Finish the interrupted work item, and then process the queue."""
        if not self.alive or self.world.now < self.frozen_until:
            return
        rest, self.interrupted_work = self.interrupted_work, None
        if rest is not None:
            self.resume(rest)
        self.drain_inbox()

    def schedule_wakeup(self) -> None:
        wake = (
            self.world.now
            + max(0.0, self.clock.true_duration(self.holder.next_wakeup(self.time()) - self.time()))
            + 1e-6
        )
        if self.wake_at <= self.world.now or wake < self.wake_at - 1e-9:
            self.wake_at = wake
            self.world.at(wake, lambda: self.execute(self.wake) if self.wake_at == wake else None)

    def stop(self) -> None:
        self.alive = False

    # ------------------------------------------------------------------ Work items

    def call_holder(self, cause: str, call: Callable[[], list[Effect]]) -> list[Effect]:
        """Call the holder and check that the result conforms to the table of rights."""
        before = self.holder.held_groups()
        effects = call()
        rights.check(self.holder.policy, cause, before, self.holder.held_groups(), effects)
        return effects

    def wake(self) -> Iterator[None]:
        self.wake_at = -1.0
        yield
        yield from self.apply_effects(self.call_holder(rights.OTHER, lambda: self.holder.expire(self.time())))
        if self.holder.schedule.is_due(self.time()):
            yield from self.run_agent()
            now = self.time()
            message, targets = self.holder.make_keepalive(now)
            message = self.holder.add_freeze_report(message, now)
            if self.holder.instances:
                message = replace(
                    message,
                    instances=self.holder.instances.states_for_keepalive(),
                    share_seq=self.holder.instances.share_seq,
                )
            yield
            for store in targets:
                self.setup.send(store, message)
            yield
            yield from self.apply_effects(self.call_holder(rights.KEEPALIVE, lambda: self.holder.self_renew(now)))

    def start_override(self, group: str, epoch: int) -> Iterator[None]:
        """Start a quorum override, as the operator's command on this node does."""
        yield
        try:
            override = self.holder.start_override(group, epoch, self.time())
        except Refused as e:
            self.world.log(f"{self.node} refuses an override: {e}")
            return
        yield
        self.run_dir.overrides[group] = override
        self.world.log(f"{self.node} starts an override of {group} {override.epoch}")
        if group in self.holder.frozen:
            yield from self.apply_effects(self.holder.revoke_group(group, "overridden"))

    def receive_grant(self, grant: Grant) -> Iterator[None]:
        yield
        cause = rights.PROBE if grant.probe else rights.GRANT
        effects = self.call_holder(cause, lambda: self.holder.on_grant(grant, self.time()))
        used = any(isinstance(e, (Permit, Extend)) for e in effects)
        if used and (grant.term, grant.version) < self.newest_grant:
            raise Violation(
                f"authority goes back: {self.node} used a grant of term {grant.term} after {self.newest_grant}"
            )
        if grant.nonce in self.holder.schedule.sent:
            self.newest_grant = max(self.newest_grant, (grant.term, grant.version))
        yield from self.apply_effects(effects)

    def apply_effects(self, effects: list[Effect]) -> Iterator[None]:
        for effect in effects:
            yield
            match effect:
                case Permit(group, epoch, _, until):
                    override = self.run_dir.overrides.get(group)
                    if override is not None and override.epoch < epoch:
                        del self.run_dir.overrides[group]
                    if self.setup.assigned_node(group, epoch) != self.node and (
                        override is None or override.epoch != epoch
                    ):
                        raise Violation(f"{self.node} was permitted {group} at epoch {epoch}, which is not its own")
                    self.world.log(f"{self.node} permitted {group} {epoch}")
                    if is_instance(group):
                        yield from self.set_buckets(SetBuckets(group, *self.holder.instances.allowed_buckets(group)))
                    yield from self.run_filter_steps(group, self.filter.hold(group, epoch, until))
                case Extend(untils):
                    for group, until in untils.items():
                        held = self.holder.held_groups().get(group)
                        if held is not None:
                            yield from self.run_filter_steps(group, self.filter.extend(group, held.epoch, until))
                case Freeze(groups):
                    self.world.log(f"{self.node} freezes {groups}")
                    self.run_dir.frozen.update(groups)
                    for group in groups:
                        self.kernel.delete(group)
                case Thaw(Permit(group, epoch, _, until)):
                    if group in self.thawed_to_stop:
                        raise Violation(f"{group} serves on {self.node} although its stop has begun")
                    last_holder = self.world.last_holders[group]
                    yield from self.run_filter_steps(group, self.filter.hold(group, epoch, until))
                    if group in self.run_dir.frozen:
                        self.run_dir.frozen.remove(group)
                        self.world.thaw(group, self.node, last_holder)
                case StopFrozen(group) if group in self.holder.frozen:
                    self.stop_in_order(group)
                case SetBuckets():
                    yield from self.set_buckets(effect)
                case OverrideRenewalStopped(group, epoch):
                    self.run_dir.overrides[group] = replace(self.run_dir.overrides[group], self_renewing=False)
                case TokenAcquired(group, epoch):
                    self.run_dir.tokens[group] = epoch
                    self.queue_token_write(group, epoch, exists=True)
                case TokenDropped(group, epoch):
                    self.queue_token_write(group, epoch, exists=False)
                case Revoke(group, epoch, reason):
                    self.world.log(f"{self.node} revokes {group} {epoch}: {reason}")
                    yield from self.release(group, epoch)

    def queue_token_write(self, group: str, epoch: int, *, exists: bool) -> None:
        assert self.setup.token_disk is not None
        self.token_writes.append((group, epoch, exists))
        if len(self.token_writes) == 1:
            self.world.at(self.world.now + self.setup.token_disk.write_seconds(), self.finish_token_write)

    def finish_token_write(self) -> None:
        disk = self.setup.token_disk
        if not self.alive or disk is None:
            return
        group, epoch, exists = self.token_writes.popleft()
        self.world.log(f"{self.node} disk: token of {group} {epoch if exists else 'gone'}")
        if exists:
            disk.content[group] = epoch
        else:
            disk.content.pop(group, None)
            self.execute(lambda: self.on_token_removed(group, epoch))
        disk.on_written()
        if self.token_writes:
            self.world.at(self.world.now + disk.write_seconds(), self.finish_token_write)

    def on_token_removed(self, group: str, epoch: int) -> Iterator[None]:
        if self.run_dir.tokens.get(group) == epoch:
            del self.run_dir.tokens[group]
        yield
        self.holder.on_token_removed(group, epoch, self.time())

    def run_filter_steps(self, group: str, steps: Iterator[None]) -> Iterator[None]:
        try:
            yield from steps
        except LeaseExpired:
            yield from self.apply_effects(self.holder.revoke_group(group, "its time was over in the kernel"))

    def release(self, group: str, epoch: int) -> Iterator[None]:
        """Block the address, persist the minimum epoch, and then report the release."""
        if is_instance(group):
            self.holder.instances.revoke_instance(group)
            yield from self.set_buckets(SetBuckets(group, 0, 0))
        self.kernel.delete(group)
        yield
        self.run_dir.released_epochs[group] = max(epoch, self.run_dir.released_epochs.get(group, -1))
        plan = self.run_dir.plans.get(group)
        if plan is not None and plan.epoch <= epoch:
            del self.run_dir.plans[group]
            self.run_dir.frozen.discard(group)
            self.thawed_to_stop.discard(group)
        override = self.run_dir.overrides.get(group)
        if override is not None and override.epoch <= epoch:
            del self.run_dir.overrides[group]
        yield
        self.stopping.pop(group, None)
        yield from self.apply_effects(self.holder.on_released(group, epoch, self.time()))

    def advance_frozen_stop(self, group: str) -> Iterator[None]:
        """Begin or end the stop of a frozen group, at random."""
        if not self.world.stops_frozen_groups or self.world.rng.random() >= self.world.stops_frozen_groups:
            return
        if group in self.thawed_to_stop:
            yield from self.apply_effects(self.holder.revoke_group(group, "stopped"))
        else:
            self.thaw_to_stop(group)

    def stop_in_order(self, group: str) -> None:
        frozen = self.holder.frozen[group]

        def finish() -> Iterator[None]:
            if self.holder.frozen.get(group) is frozen:
                self.world.stopped_in_order.append(self.node)
                yield from self.apply_effects(self.holder.revoke_group(group, "stopped"))

        self.thaw_to_stop(group)
        self.world.at(self.world.now + FROZEN_STOP_SECONDS, lambda: self.execute(finish))

    def thaw_to_stop(self, group: str) -> None:
        self.thawed_to_stop.add(group)
        self.holder.begin_frozen_stop(group, self.time())

    def run_agent(self) -> Iterator[None]:
        """Reconcile this node with the state of some store, which may be stale."""
        state = self.setup.read_state()
        for group, override in list(self.run_dir.overrides.items()):
            assignment = state.groups.get(group) if state else None
            if assignment is None or assignment.node != self.node or assignment.epoch <= override.epoch:
                yield from self.register_plan(group, override.epoch, 1)
        for group, assignment in state.groups.items() if state else ():
            if group in self.holder.frozen:
                yield from self.advance_frozen_stop(group)
                continue
            if group in self.run_dir.overrides and (
                assignment.node != self.node or assignment.epoch <= self.run_dir.overrides[group].epoch
            ):
                continue
            if assignment.node == self.node:
                yield from self.register_plan(group, assignment.epoch, assignment.version)
            elif (
                assignment.previous_node == self.node
                and self.run_dir.released_epochs.get(group, -1) < assignment.previous_epoch
            ):
                now = self.time()
                epoch, done_at = self.stopping.get(group, (-1, 0.0))
                if epoch < assignment.previous_epoch:
                    done_at = now + self.setup.stop_seconds()
                    self.stopping[group] = (assignment.previous_epoch, done_at)
                if now >= done_at:
                    yield from self.release(group, assignment.previous_epoch)
            elif (
                assignment.previous_node != self.node
                and group in self.run_dir.plans
                and self.run_dir.plans[group].epoch < assignment.epoch
            ):
                yield from self.release(group, self.run_dir.plans[group].epoch)

        yield from self.report_readiness()

    def report_readiness(self) -> Iterator[None]:
        """Report the readiness of each farm instance on this node, as the agent does."""
        instances = self.holder.instances
        for group in [group for group in self.run_dir.plans if is_instance(group)]:
            held = self.holder.held_groups().get(group)
            ready = self.application_healthy and held is not None and held.permitted_version is not None
            if ready != instances.is_ready(group):
                self.holder.schedule.expedite(self.time())
                yield from self.apply_effects([*instances.set_ready(group, ready=ready)])

    def set_buckets(self, effect: SetBuckets) -> Iterator[None]:
        """Open and close buckets in the kernel, as hasys/guard/farm/bucket_controller.py does."""
        buckets = effect.owned & self.holder.instances.allowed_buckets(effect.group)[0]
        yield
        self.kernel.set_buckets(effect.group, buckets)
        self.holder.instances.record_open_buckets(effect.group, buckets, 0)

    def adopt_open_buckets(self) -> None:
        """Adopt the buckets that an earlier guard left open, before the first keep-alive is sent."""
        for group, held in self.holder.held_groups().items():
            if (held.right is HoldBasis.TOKEN or held.until > self.time()) and self.kernel.open_buckets.get(group):
                self.holder.instances.adopt_open_buckets(group, self.kernel.open_buckets[group])
        self.execute(self.close_other_buckets)

    def close_other_buckets(self) -> Iterator[None]:
        yield
        for group in self.kernel.open_buckets:
            self.kernel.set_buckets(
                group, self.kernel.open_buckets[group] & self.holder.instances.allowed_buckets(group)[0]
            )

    def register_plan(self, group: str, epoch: int, version: int) -> Iterator[None]:
        plan = self.run_dir.plans.get(group)
        if plan == PlannedGroup(epoch, version) or (plan is not None and plan.epoch > epoch):
            return
        override = self.run_dir.overrides.get(group)
        if plan is not None and (override is None or override.epoch != plan.epoch):
            yield from self.release(group, plan.epoch)
        try:
            self.holder.permit_state(group, epoch, self.time())
            self.run_dir.plans[group] = PlannedGroup(epoch, version)
            yield
            _, effects = self.holder.register_plan(group, epoch, version, self.time())
        except StaleEpoch:
            return
        yield from self.apply_effects(effects)
