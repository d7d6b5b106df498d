"""What follows from the situation of a group: one function per outcome of the role table (policy.py).

A function may return a verdict, the phase that an open decision gives the group; without one the phase follows from the
resources.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from hasys.model.records import Failure, Phase
from hasys.model.view import ClusterView, Group
from hasys.placement import choice, failback, limits, needs, networks
from hasys.placement.backoff import backoff_delay
from hasys.placement.conditions import discovery_deadline
from hasys.placement.draft import DecisionBuilder
from hasys.placement.phase import PhaseOverride, phase_of
from hasys.placement.policy import Outcome, Policy, Situation, policy_of

FORGET_FAILURES_SECONDS = 600.0
"""Seconds of Running after which earlier failures are forgotten: each node is tried once in that time."""
STABLE_RUN_SECONDS = 60.0
"""A group that ran this long before it failed does not flap: its first retry waits for nothing."""
REFENCE_SECONDS = 5.0
"""A guard that fences a group this soon after its start will do it again: wait this long before the next start."""


def apply_outcome(
    builder: DecisionBuilder, name: str, situation: Situation, outcome: Outcome, cause: str
) -> PhaseOverride:
    """Do what the role table says; ``cause`` is the cause for the history."""
    return (_BLOCK_HANDLERS[situation] if outcome is Outcome.BLOCK else _OUTCOME_HANDLERS[outcome])(
        builder, name, cause
    )


# ---------------------------------------------------------------- one function per outcome
def _stay(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    group = builder.groups[name]
    can_forget = group.record.failures and group.phase is Phase.RUNNING
    if can_forget and builder.check_deadline(builder.wait_start(group.seen.phase_since) + FORGET_FAILURES_SECONDS):
        builder.set_group(name, replace(group.record, failures={}))
    phase_override = _check_network_fault(builder, name)
    if phase_override is None:
        failback.reconcile(builder, name)
    return phase_override


def _check_network_fault(builder: DecisionBuilder, name: str) -> PhaseOverride:
    """Its network is lost there, and nowhere better: it stays, and says why it may not be reached."""
    group = builder.groups[name]
    view, holder = builder.view, group.assignment.node
    fault = networks.holder_fault(group, view)
    if fault is None or view.now < networks.settled_at(group, fault, view):
        return None
    phase, _ = phase_of(group, moved=builder.has_moved(name))
    if phase not in (Phase.RUNNING, Phase.DEGRADED, Phase.STARTING):
        return None
    drawbacks = choice.describe_drawbacks(group, view, without=[holder])
    reason = f"{holder}: {fault.text}; no node is better: {drawbacks}"
    return Phase.STARTING if phase is Phase.STARTING else Phase.DEGRADED, reason


def _place(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """A group that nobody has. After a start of the cluster the preferred node gets time to appear."""
    group = builder.groups[name]
    if group.is_moving:
        return None
    node = choice.select_node(group, builder.view)
    deadline = discovery_deadline(builder.view)
    preferred = _preferred_node(builder, group)
    if builder.now < deadline and node != preferred:
        builder.check_deadline(deadline)
        return Phase.STOPPED, f"waits for {preferred or 'a node'}, which may still be starting"
    if node is None:
        is_planned = any(
            builder.nodes[candidate].is_leaving for candidate in choice.rank_nodes(group) if candidate in builder.nodes
        )
        return Phase.STOPPED if is_planned else Phase.BLOCKED, (
            f"no node can run it: {choice.describe_obstacles(group, builder.view)}"
        )
    operation = group.assignment.operation if group.owner else ""  # which looks for what it has started
    builder.assign(name, group.assignment.move_to(node, "no node had it", operation=operation, revoke=False))
    builder.add_group_event(name, "GroupAssigned", node=node, cause="its first node that is Ready")
    return None


def _preferred_node(builder: DecisionBuilder, group: Group) -> str | None:
    """The node that would be chosen if every member were well."""
    for name in choice.rank_nodes(group):
        node = builder.nodes.get(name)
        is_away = node is None or node.is_leaving or bool(choice.explain_manual_only(name, group, builder.view))
        if node is not None and node.runs_groups and not is_away and name not in group.record.failures:
            return name
    return None


def _fail_over(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    group = builder.groups[name]
    holder = group.assignment.node
    node = choice.select_node(group, builder.view, without=[holder])
    if node is None and group.owner:
        return Phase.BLOCKED, f"{cause}; it starts when {holder} is back"
    if node is None:
        obstacles = choice.describe_obstacles(group, builder.view, without=[holder])
        return Phase.BLOCKED, f"{cause}; no other node can take it: {obstacles}"
    _take_over(builder, name, node, cause)
    return None


def _take_over(builder: DecisionBuilder, name: str, node: str, cause: str) -> None:
    holder = builder.groups[name].assignment.node
    builder.move(name, node, cause, "RestartOnNode" if node == holder else "FailoverStarted", revoke=True)


def _restart_fenced(builder: DecisionBuilder, name: str, cause: str, *, elsewhere: bool) -> PhaseOverride:
    """The guard fenced it: the group is down, so the fastest start is the best one, unless it was just tried."""
    group = builder.groups[name]
    holder = group.assignment.node
    is_recent = group.seen.epoch_since is not None and builder.now < group.seen.epoch_since + REFENCE_SECONDS
    if not choice.find_obstacle(holder, group, builder.view) and not is_recent:
        _take_over(builder, name, holder, cause)
        return None
    other = choice.select_node(group, builder.view, without=[holder]) if elsewhere else None
    if other is not None and not (is_recent and group.assignment.previous_node == other):
        _take_over(builder, name, other, cause)
        return None
    if is_recent and group.seen.epoch_since is not None:
        builder.check_deadline(group.seen.epoch_since + REFENCE_SECONDS)
        return Phase.FAILED, f"{cause} right after its start; tried again soon"
    excluded = [] if elsewhere else [candidate.node for candidate in group.candidates if candidate.node != holder]
    obstacles = choice.describe_obstacles(group, builder.view, without=excluded)
    return Phase.BLOCKED, f"{cause}; it waits: {obstacles}"


def _move(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Away from a node that leaves. Nowhere to go: a shutting-down node stops it in order, a drained one keeps it, also
    while the only other node lacks something."""
    group = builder.groups[name]
    holder = group.assignment.node
    if group.is_moving or holder in group.seen.claims:  # its guard has yet to take the assignment for its oath
        return None
    node, info = choice.select_node(group, builder.view, without=[holder]), builder.nodes.get(holder)
    must_leave = info is None or bool(info.record.shutdown_boot_id) or group.candidate(holder) is None
    if node is not None and (must_leave or not choice.find_preflight_problem(node, group, builder.view)):
        builder.move(name, node, cause, "MoveStarted")
    elif must_leave:
        return _stop(builder, name, f"{cause} and no other node can take it")
    return None


def _move_urgently(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """Away from a node where nobody is served: as a planned move, for its guard is heard and its release is sooner than
    the end of its lease; the stop gets less time (see ``moves.finish``)."""
    group = builder.groups[name]
    holder = group.assignment.node
    node = choice.select_node(group, builder.view, without=[holder])
    if group.is_moving or node is None:
        return None
    builder.move(name, node, cause, "FailoverStarted")
    return None


def _stop(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    group = builder.groups[name]
    if group.is_moving:
        return None
    if group.assignment.node:
        builder.move(name, "", cause, "GroupUnassigned")
    elif group.deleting and not group.seen.may_hold:
        builder.add_deleted_event(name)
        builder.delete_group(name)
    return None


def _move_or_retry(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """A resource failed for good on this node. Each node is tried once; then only retries, without ping-pong."""
    group = builder.groups[name]
    holder = group.assignment.node
    if group.record.waits:
        return Phase.FAILED, f"{cause}; {needs.describe_missing(builder, name)}"
    was_stable = (
        group.phase is Phase.RUNNING and builder.now >= builder.wait_start(group.seen.phase_since) + STABLE_RUN_SECONDS
    )
    if group.phase is not Phase.FAILED:
        _count_failure(builder, name, cause)
        group = builder.groups[name]
    node = choice.select_untried(group, builder.view, without=[holder])
    if node is not None:
        builder.move(name, node, cause, "MoveStarted")
        return None
    due = builder.now if group.phase is not Phase.FAILED else builder.wait_start(group.seen.phase_since)
    due += 0.0 if was_stable else backoff_delay(_failure_count(group, holder))
    if not builder.check_deadline(due):
        preconditions = choice.describe_preconditions(group)
        if group.owner:
            return Phase.FAILED, f"{cause}; it is tried again, later each time"
        return Phase.FAILED, f"{cause}; no other node is left to try, it is tried again with back-off{preconditions}"
    if not was_stable:
        _retry(builder, name, "the back-off time passed")
        return None
    _retry(builder, name, cause, without=[holder])
    # From Running the phase would become Degraded, which means that the group serves.
    return (Phase.FAILED, f"{cause}; tried again soon") if builder.groups[name].assignment.node == holder else None


def _move_if_better(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """A monitor speaks against the node, though the group runs there: a better node, each tried once, or none."""
    group = builder.groups[name]
    if group.is_moving:
        return None
    holder = group.assignment.node
    if explanation := needs.explain_monitor_failure(builder, name):
        return _degrade(group, f"{cause}; {explanation}")
    if not builder.check_deadline(
        min(builder.wait_start(finding.since) + finding.grace_period for finding in group.findings_against(holder))
    ):
        return _degrade(group, cause)
    node = choice.select_untried(group, builder.view, without=[holder])
    if node is None and group.owner:
        return _degrade(group, f"{cause}; it gets no clients as long as another node serves")
    if node is None:
        return _degrade(group, f"{cause}; no other node is better{choice.describe_preconditions(group)}")
    _count_failure(builder, name, cause)
    builder.move(name, node, cause, "MoveStarted")
    return None


def _stay_degraded(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    return _degrade(builder.groups[name], f"{cause}; {_explain_policy(builder, name)}: hasys switchover")


def _degrade(group: Group, reason: str) -> PhaseOverride:
    """It serves, but something speaks against it; what the resources say of themselves counts more."""
    phase, detail = phase_of(group, moved=False)
    return (
        (Phase.DEGRADED, f"{reason}; {detail}" if detail else reason)
        if phase in (Phase.RUNNING, Phase.DEGRADED)
        else None
    )


def _stop_and_pause(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """A monitor asked for a stop: nobody starts it again before the operator says so."""
    if builder.groups[name].is_moving:
        return None
    builder.move(name, "", cause, "GroupUnassigned")
    builder.set_group(name, replace(builder.groups[name].record, paused=True))
    builder.add_group_event(name, "GroupPaused")
    return None


def _retry(builder: DecisionBuilder, name: str, cause: str, *, without: Sequence[str] = ()) -> None:
    """Where it failed least, rather elsewhere than where it just failed: what is broken on one node is not tried there
    for ever while another may have mended. Without any other choice where it is."""
    group = builder.groups[name]
    holder = group.assignment.node
    nodes = choice.eligible_nodes(group, builder.view, without=without)
    node = min(nodes, key=lambda candidate: (_failure_count(group, candidate), candidate == holder), default=holder)
    if node != holder:
        builder.move(name, node, cause, "Retrying")
        return
    builder.assign(name, group.assignment.retry(cause))
    builder.add_group_event(name, "Retrying", node=node, cause=cause)


def _failure_count(group: Group, node: str) -> int:
    """How often the group failed there, as far as it is remembered."""
    previous = group.record.failures.get(node)
    return previous.count if previous else 0


def _count_failure(builder: DecisionBuilder, name: str, cause: str) -> None:
    group = builder.groups[name]
    holder, epoch = group.assignment.node, group.assignment.epoch
    previous = group.record.failures.get(holder)
    failure = Failure(epoch, cause, previous.count + 1 if previous else 1)
    elsewhere = {node: previous for node, previous in group.record.failures.items() if node != holder}
    builder.set_group(name, replace(group.record, failures={**elsewhere, holder: failure}))
    builder.add_group_event(name, "StartFailed", node=holder, cause=cause)


# ---------------------------------------------------------------- what Manual and a pause leave to the operator
def _explain_policy(builder: DecisionBuilder, name: str) -> str:
    return explain_policy(builder.groups[name], builder.view)


def explain_policy(group: Group, view: ClusterView) -> str:
    """Why it does not move by itself."""
    policy = policy_of(group, view)
    if policy is Policy.LIMITED:
        return limits.explain_limit(group)
    return "it is paused" if policy is Policy.PAUSED else "failover is Manual"


def _wait_to_place(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    last_cause = builder.groups[name].assignment.cause
    return Phase.STOPPED, (
        f"nobody has it and {_explain_policy(builder, name)}: hasys resume, or hasys switchover"
        + (f"; {last_cause}" if last_cause else "")
    )


def _wait_to_move(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    return Phase.BLOCKED, f"{cause}; {_explain_policy(builder, name)}: hasys switchover, or mend the node"


def _wait_to_retry(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    is_limited = policy_of(builder.groups[name], builder.view) is Policy.LIMITED
    phase = Phase.BLOCKED if is_limited else Phase.FAILED
    if builder.groups[name].phase is not phase:
        _count_failure(builder, name, cause)
    return phase, f"{cause}; {_explain_policy(builder, name)}: hasys retry, or hasys switchover"


def _stay_stopped(builder: DecisionBuilder, name: str, cause: str) -> PhaseOverride:
    """The cause of its assignment says who stopped it."""
    return None


_BLOCK_HANDLERS: dict[Situation, Callable[[DecisionBuilder, str, str], PhaseOverride]] = {
    Situation.STOPPED: _stay_stopped,
    Situation.NOBODY: _wait_to_place,
    Situation.LOST: _wait_to_move,
    Situation.GAVE_UP: _wait_to_move,
    Situation.CUT_OFF: _wait_to_move,
    Situation.NO_GATEWAY: _wait_to_move,
    Situation.IDLE: _wait_to_move,
    Situation.FAILED: _wait_to_retry,
}

_OUTCOME_HANDLERS: dict[Outcome, Callable[[DecisionBuilder, str, str], PhaseOverride]] = {
    Outcome.STAY: _stay,
    Outcome.PLACE: _place,
    Outcome.FAIL_OVER: _fail_over,
    Outcome.RESTART: partial(_restart_fenced, elsewhere=True),
    Outcome.RESTART_HERE: partial(_restart_fenced, elsewhere=False),
    Outcome.RETREAT: _move_or_retry,
    Outcome.EVADE: _move_if_better,
    Outcome.HALT: _stop_and_pause,
    Outcome.STAY_UNFIT: _stay_degraded,
    Outcome.MOVE: _move,
    Outcome.ESCAPE: _move_urgently,
    Outcome.STOP: _stop,
}
