"""Run one history from its plan, and shrink a failing history to the smallest one that fails in the same way."""

import random
from dataclasses import dataclass, replace

from tests.sim.store.schedule import STEP_KINDS, Plan, Step, resolve_target, shrink_candidates
from tests.sim.store.world import Components, StoreWorld, small_messages


@dataclass(frozen=True, slots=True)
class HistoryStats:
    """The events of a history. A passing history means little if nothing happened in it."""

    acknowledged: int = 0
    reads: int = 0
    elections: int = 0
    crashes: int = 0
    compactions: int = 0
    handovers: int = 0
    relists: int = 0
    resumed: int = 0
    members: int = 0

    def __add__(self, other: HistoryStats) -> HistoryStats:
        return HistoryStats(*(getattr(self, f) + getattr(other, f) for f in self.__slots__))


class HistoryFailed(Exception):
    """A history violated an invariant or did not recover, or a member raised an exception. ``world`` has the trace."""

    def __init__(self, plan: Plan, world: StoreWorld, cause: BaseException) -> None:
        super().__init__(f"seed {plan.seed}: {type(cause).__name__}: {cause}")
        self.plan, self.world, self.cause = plan, world, cause

    def signature(self) -> str:
        """Return the start of the message, which is the same for failures of the same kind."""
        return f"{type(self.cause).__name__}: {str(self.cause).partition(':')[0][:40]}"


def run_plan(plan: Plan, components: Components | None = None, *, trace: bool = False) -> HistoryStats:
    """Run a history and return its statistics. Raise :class:`HistoryFailed` if it fails."""
    world = StoreWorld(plan.member_count, plan.seed, components, trace=trace)
    with small_messages(random.Random(f"messages of {plan.seed}")):
        try:
            world.bootstrap()
            start = world.now
            for step in plan.steps:
                world.run(max(0.0, start + step.at - world.now))
                run_step(world, step)
            world.run(max(0.0, start + plan.seconds - world.now))
            world.settle()
        except Exception as e:
            raise HistoryFailed(plan, world, e) from e
    return collect_stats(world)


def run_step(world: StoreWorld, step: Step) -> None:
    member = resolve_target(world, step)
    world.log(f"- {step.kind} {member.name}")
    STEP_KINDS[step.kind][0](world, member, step.numbers)
    if member.core is not None:
        world._pump(member)


def collect_stats(world: StoreWorld) -> HistoryStats:
    compactions = sum(m.core.journal.snapshot is not None for m in world.members() if m.core is not None)
    return HistoryStats(
        acknowledged=world.workload.acknowledged,
        reads=world.workload.reads,
        elections=world.elections,
        crashes=world.crashes,
        compactions=compactions + world.snapshots,
        handovers=world.leases.handovers,
        relists=sum(w.relists for w in world.watchers),
        resumed=sum(w.resumed for w in world.watchers),
        members=world.membership_changes,
    )


def shrink(failed: HistoryFailed, components: Components | None = None, *, tries: int = 200) -> HistoryFailed:
    """Remove steps for as long as the history fails in the same way, and return the last failure with a trace."""
    signature, best = failed.signature(), failed
    end = max(0.0, failed.world.now)
    plan = replace(failed.plan, steps=tuple(s for s in failed.plan.steps if s.at <= end))
    improved = True
    while improved and tries > 0:
        improved = False
        for steps in shrink_candidates(plan.steps):
            tries -= 1
            if tries <= 0:
                break
            failure = find_failure(replace(plan, steps=steps), components)
            if failure is not None and failure.signature() == signature:
                plan, best, improved = failure.plan, failure, True
                break
    return find_failure(plan, components, trace=True) or best


def find_failure(plan: Plan, components: Components | None = None, *, trace: bool = False) -> HistoryFailed | None:
    """Run ``plan`` and return its failure, or ``None`` if it passes."""
    try:
        run_plan(plan, components, trace=trace)
    except HistoryFailed as e:
        return e
    return None
