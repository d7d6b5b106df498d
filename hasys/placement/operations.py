"""An operator's commands: checked, begun, and ended. Each has an end: success, a reason, or its deadline.

``begin`` handles a pending operation (it may finish at once), ``watch`` one that runs. Operations act through the same
assignment as automatic decisions and skip conditions only where their name says so; none skips S1, which is the
grants' business.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from datetime import UTC, datetime

from hasys.model.records import NodeState, Phase
from hasys.model.view import Group, Operation, OperationType
from hasys.placement import choice, destinations, directories, drains, fencing, needs, networks, planned, restarts
from hasys.placement.conditions import NOT_HEARD, earlier_grants_over, first_look
from hasys.placement.draft import Draft
from hasys.placement.durations import START_ALLOWANCE
from hasys.placement.policy import Policy, policy_of

DRILL = "hasys drill "
"""Begins the command that drills groups."""
RUN_ALLOWANCE = 30.0
"""Seconds beyond a command's timeout until its node must have said how it ended."""

_LATER = "later"
"""Instead of a refusal: the operation stays pending."""
_IN_HAND = (
    OperationType.SWITCHOVER, OperationType.FAILOVER, OperationType.RESOLVE, OperationType.RETRY, OperationType.RESUME,
    OperationType.START,
)  # fmt: skip
"""After one of these the failovers of a group are counted anew."""
_NOT_WHILE_STOPPED = (
    OperationType.SWITCHOVER, OperationType.FAILOVER, OperationType.RESOLVE, OperationType.RETRY, OperationType.RESTART,
)  # fmt: skip
_BY_AGENTS = (OperationType.RUN, OperationType.RESTART_PROCESS)
_OF_NODES = (OperationType.DRAIN, OperationType.UNDRAIN, OperationType.FENCE_CONFIRM, *_BY_AGENTS)

_OF_A_WITNESS = {
    OperationType.FENCE_CONFIRM: "it holds nothing", **dict.fromkeys(_BY_AGENTS, "no agent runs there"),
}  # fmt: skip


def begin(draft: Draft, op: Operation) -> None:
    """A pending operation. What it cannot do, it refuses with the reason.

    What a new leader would refuse before it has heard every guard waits for that, and so does emptying a node, which
    stops what has nowhere to go.
    """
    if planned.waits(draft, op):
        return
    missing = planned.missed(draft, op) or _missing(draft, op)
    if missing:
        draft.finish(op, False, missing)
        return
    early = _hears_more_soon(draft)
    refusal = "too early" if early and op.type is OperationType.DRAIN else _BEGIN[op.type](draft, op)
    if refusal == _LATER:
        return
    if refusal and early:
        draft.look_at(first_look(draft.view))
    elif refusal:
        draft.finish(op, False, refusal)
    elif op.type in _IN_HAND and draft.groups[op.group].record.failovers:
        draft.group(op.group, replace(draft.groups[op.group].record, failovers=()))


def _serves_on(draft: Draft, groups: Iterable[Group]) -> bool:
    """Under a new leader the next node could not begin yet: what runs is not stopped for it before then."""
    runs = any(group.phase is Phase.RUNNING for group in groups)
    return runs and not draft.look_at(earlier_grants_over(draft.view))


def _drain(draft: Draft, op: Operation) -> str:
    return _LATER if _serves_on(draft, drains.on_node(draft, op.node)) else drains.begin(draft, op)


def _hears_more_soon(draft: Draft) -> bool:
    """A new leader listens, and some guard has not been heard yet."""
    unheard = (n for n in draft.nodes.values() if n.runs_groups and draft.condition(n.name) is NOT_HEARD)
    return draft.now < first_look(draft.view) and any(unheard)


def watch(draft: Draft, op: Operation) -> None:
    """A running operation: has it reached its end?"""
    if op.type is OperationType.FENCE:
        fencing.watch(draft, op)
    elif op.type in _BY_AGENTS:
        _watch_run(draft, op)
    elif op.type is OperationType.RESTART:
        restarts.watch(draft, op)
    elif op.group:
        _watch_group(draft, op)
    else:
        drains.watch(draft, op)


def _missing(draft: Draft, op: Operation) -> str:
    """Why the operation names nothing that exists, or that it could be about; empty: it does."""
    needs_group = op.type not in (*_OF_NODES, OperationType.FENCE)
    if needs_group:
        group = draft.groups.get(op.group)
        if group is None:
            return f"group {op.group} does not exist"
        if group.deleting:
            return f"group {op.group} is being deleted"
        if group.assignment.stopped and op.type in _NOT_WHILE_STOPPED and not _is_last_resort(draft, op):
            return f"{op.group} is stopped, {group.assignment.cause}: hasys start {op.group}"
    if (op.node or not needs_group) and op.node not in draft.nodes:
        return f"node {op.node or '(none named)'} does not exist"
    if op.type in _OF_NODES and not draft.nodes[op.node].runs_groups:
        return f"{op.node} is a witness: {_OF_A_WITNESS.get(op.type, 'it runs no groups')}"
    return ""


def _is_last_resort(draft: Draft, op: Operation) -> bool:
    """Return whether this accepts a loss for a group that 'hasys start' cannot start on any node."""
    forced = op.type is OperationType.FAILOVER and op.accept_loss
    return forced and choice.best(draft.groups[op.group], draft.view) is None


# ---------------------------------------------------------------- moving a group
def _move(draft: Draft, op: Operation, node: str, *, revoke: bool) -> str:
    holder = draft.groups[op.group].assignment.node
    event = "GroupAssigned" if not holder else "FailoverStarted" if revoke else "MoveStarted"
    draft.move(op.group, node, op.cause, event, revoke=revoke, operation=op)
    draft.start(op, draft.groups[op.group].assignment.epoch)
    return ""


def _switchover(draft: Draft, op: Operation) -> str:
    group = draft.groups[op.group]
    a = group.assignment
    if group.moving:
        return _busy(group)
    if op.node and op.node == a.node:
        return f"{op.group} is already on {op.node}"
    if op.node:
        if group.candidate(op.node) is None:
            return f"{op.node} is not one of the nodes of {op.group}: {', '.join(choice.ranked(group))}"
        why = choice.why_not(op.node, destinations.once_prepared(group, op.node, draft.view), draft.view)
        if why:
            return f"{op.node} cannot take {op.group}: {why}"
    target = op.node or choice.best(group, draft.view, without=[a.node])
    if not target:
        return f"no other node can take {op.group}: {choice.obstacles(group, draft.view, without=[a.node])}"
    if a.node and (lacking := choice.unable(target, group, draft.view)):
        return f"{target} could not run {op.group}: {lacking}"
    gone = a.node in draft.nodes and draft.condition(a.node).lost
    if group.disk_in_use and not gone:
        return (
            f"{op.group} cannot leave {a.node} in order: {group.disk_in_use}; end that first, "
            f"or hasys failover {op.group} --force --to {target}"
        )
    if group.outdated(target):
        return destinations.prepare(draft, op) or _LATER
    return _LATER if not gone and _serves_on(draft, [group]) else _move(draft, op, target, revoke=gone)


def _busy(group: Group) -> str:
    a = group.assignment
    return f"{group.name} is already moving from {a.previous_node} to {a.node or 'nobody'}: {a.cause}"


def _stop(draft: Draft, op: Operation) -> str:
    """Nobody has it from then on, whatever happens to nodes, leaders and monitors."""
    group = draft.groups[op.group]
    a = group.assignment
    if a.stopped:
        draft.start(op, a.epoch)
        return ""
    if group.moving:
        return _busy(group)
    gone = a.node in draft.nodes and draft.condition(a.node).lost
    if group.owner and a.node and not gone:
        draft.start(op, a.epoch + 1)  # which it gets when its clients have had their time
        return ""
    if group.disk_in_use and not gone:
        return f"{op.group} cannot leave {a.node} in order: {group.disk_in_use}; end that first"
    stopped = replace(a.moved("", op.cause, operation=op.name, revoke=gone or not a.node), stopped=True)
    draft.group(op.group, replace(group.record, assignment=stopped, starts_at=op.until))
    if a.node:
        draft.group_event(op.group, "GroupUnassigned", actor=op.actor, node=a.node, cause=op.cause)
    draft.start(op, stopped.epoch)
    return ""


def _start(draft: Draft, op: Operation) -> str:
    group = draft.groups[op.group]
    if group.assignment.node:
        draft.start(op, group.assignment.epoch)
        return ""
    if group.moving:
        return _busy(group)
    return _switchover(draft, op) if op.node else _place(draft, op)


def _place(draft: Draft, op: Operation) -> str:
    """Nobody has it: to the best node."""
    group = draft.groups[op.group]
    target = choice.best(group, draft.view)
    if not target:
        return f"no node can run {op.group}: {choice.obstacles(group, draft.view)}"
    return _move(draft, op, target, revoke=False)


def _force(draft: Draft, op: Operation) -> str:
    """To the named node at once. Refused is only what undoes itself: a lost or drained node gives it away again."""
    group = draft.groups[op.group]
    if not op.node:
        return "name the node: --to NODE"
    if group.candidate(op.node) is None:
        return f"{op.node} is not one of the nodes of {op.group}: {', '.join(choice.ranked(group))}"
    if op.node == group.assignment.node and group.phase in (Phase.RUNNING, Phase.DEGRADED):
        return f"{op.group} is already on {op.node}"
    node = draft.nodes[op.node]
    if draft.condition(op.node).lost or node.leaving or not node.runs_groups:
        return f"{op.node} cannot take {op.group}: {choice.why_not(op.node, group, draft.view)}"
    behind = directories.why_incomplete(op.node, group, draft.view)
    outdated = "; ".join(filter(None, (group.outdated(op.node), behind)))
    if outdated and not op.accept_loss:
        return f"{op.node} cannot take {op.group}: {outdated}; to give up what {op.node} lacks: --accept-loss"
    if directories.is_mixed(op.node, group) and not op.accept_mixture:
        mixed = f"in its copy old and new files are mixed, and {op.group} may not start from them"
        return f"{op.node} cannot take {op.group}: {mixed}; to try it all the same: --accept-mixture"
    trouble = networks.severe(group, op.node, draft.view)
    others = choice.able(group, draft.view, without=[op.node])
    if trouble is not None and others and policy_of(group, draft.view) is Policy.AUTO:
        return f"{op.node} would give {op.group} away again, {trouble.text}: hasys pause {op.group} first"
    if outdated:
        copies = {name: known.giving_up(op.node) for name, known in group.record.copies.items()}
        kept = group.record.directories
        given_up = kept.forcing(op.node) if behind else kept
        draft.group(op.group, replace(group.record, copies=copies, directories=given_up))
        draft.group_event(op.group, "CommitsGivenUp", actor=op.actor, node=op.node, cause=outdated)
    return _move(draft, op, op.node, revoke=True)


def _resolve(draft: Draft, op: Operation) -> str:
    group = draft.groups[op.group]
    if op.role == "active":
        if op.node == group.assignment.node and group.phase in (Phase.RUNNING, Phase.DEGRADED):
            draft.finish(op, True, f"{op.node} is Active for {op.group}", group.assignment.epoch)
            return ""
        return _force(draft, op)
    if op.role != "standby":
        return f"role {op.role or '(none)'}: use active or standby"
    if op.node != group.assignment.node:
        draft.finish(op, True, f"{op.node} is not Active for {op.group}", group.assignment.epoch)
        return ""
    target = choice.best(group, draft.view, without=[op.node])
    if not target:
        return f"no other node can take {op.group}: " + choice.obstacles(group, draft.view, without=[op.node])
    if incomplete := directories.why_incomplete(target, group, draft.view):  # a revoked writer sends no last batch
        return f"{target} cannot take {op.group}: {incomplete}"
    return _move(draft, op, target, revoke=True)


def _retry(draft: Draft, op: Operation) -> str:
    """Run again what failed. Where the group was fenced or nobody has it, that is a new start."""
    group = draft.groups[op.group]
    a = group.assignment
    if op.step and op.step not in {r.name for r in group.resources}:
        return f"{op.group} has no resource {op.step}"
    if restarts.retry(draft, op):
        return ""
    if group.phase is not Phase.RUNNING and a.node and draft.condition(a.node).lost:
        return f"{a.node} is lost: hasys switchover {op.group}"
    if mended := ", ".join(sorted(group.record.failures)):
        draft.group(op.group, replace(group.record, failures={}))
    if group.phase is Phase.RUNNING:
        forgotten = f"it is forgotten that {op.group} failed on {mended}"
        draft.finish(op, True, forgotten if mended else f"nothing of {op.group} has failed", a.epoch)
        return ""
    if not a.node:
        return _place(draft, op)
    if draft.nodes[a.node].seen.released.get(op.group, 0) >= a.epoch:
        return _move(draft, op, a.node, revoke=True)
    draft.assign(op.group, a.again(op.cause, step=op.step, operation=op.name))
    draft.group_event(op.group, "Retrying", actor=op.actor, node=a.node, cause=op.cause)
    draft.start(op, a.epoch)
    return ""


def _watch_group(draft: Draft, op: Operation) -> None:
    group = draft.groups.get(op.group)
    if group is None:
        draft.finish(op, False, f"group {op.group} was deleted")
        return
    a = group.assignment
    if group.owner and a.epoch < op.record.epoch:
        return  # its clients have their time
    if a.epoch != op.record.epoch:
        failure = next((f for f in group.record.failures.values() if f.epoch == op.record.epoch), None)
        why = failure.message if failure else a.cause
        draft.finish(op, False, f"{op.group} went to {a.node or 'nobody'} instead: {why}", op.record.epoch)
    elif group.phase in (Phase.RUNNING, Phase.DEGRADED):
        draft.finish(op, True, f"{op.group} is {group.phase.value} on {a.node}", op.record.epoch)
    elif op.type is OperationType.STOP and group.phase is Phase.STOPPED:
        parts = f"{op.group} is stopped until 'hasys start {op.group}'", needs.left_alone(op.group, draft.groups)
        draft.finish(op, True, "; ".join(filter(None, parts)), op.record.epoch)
    elif group.phase in (Phase.FAILED, Phase.BLOCKED):
        draft.finish(op, False, group.record.reason, op.record.epoch)
    else:
        deadline = draft.begun(op.since) + group.stop_timeout + START_ALLOWANCE
        if draft.look_at(deadline):
            message = f"{op.group} is still {group.phase.value}: {group.record.reason}; it goes on without this command"
            draft.finish(op, False, message, op.record.epoch)


# ---------------------------------------------------------------- switches
def _pause(draft: Draft, op: Operation) -> str:
    paused = op.type is OperationType.PAUSE
    record, until = draft.groups[op.group].record, op.until if paused else 0
    if until and until <= draft.view.wall:
        return "the time until which it was to be paused is over"
    if (record.paused, record.paused_until) != (paused, until):
        draft.group(op.group, replace(record, paused=paused, paused_until=until))
        cause = f"until {datetime.fromtimestamp(until, UTC):%Y-%m-%d %H:%M:%S} UTC" if until else ""
        draft.group_event(op.group, "GroupPaused" if paused else "GroupResumed", actor=op.actor, cause=cause)
    message = f"{op.group} is paused: nothing moves by itself" if paused else f"{op.group} is resumed"
    draft.finish(op, True, message, draft.groups[op.group].assignment.epoch)
    return ""


def _fence_confirm(draft: Draft, op: Operation) -> str:
    if draft.condition(op.node).state is not NodeState.LOST:
        return f"{op.node} is alive: its guard is heard; power it off first"
    fencing.confirm(draft, op.node)
    draft.node_event(op.node, "FenceConfirmed", actor=op.actor, cause=op.cause)
    draft.finish(op, True, f"{op.node} counts as off")
    return ""


# ---------------------------------------------------------------- running a command
def _run(draft: Draft, op: Operation) -> str:
    """Its node's agent runs it when it sees it begun."""
    if draft.condition(op.node).lost or not draft.nodes[op.node].seen.agent_alive:
        return f"{op.node} is not there to run it: {draft.condition(op.node).why or 'no agent'}"
    draft.start(op)
    return ""


def _watch_run(draft: Draft, op: Operation) -> None:
    if op.outcome:
        draft.finish(op, op.succeeded, f"{op.command} on {op.node}: {op.outcome}")
        return
    if op.command.startswith(DRILL) and draft.condition(op.node).lost:  # what it has is in memory, and soon over
        draft.finish(op, False, f"it was interrupted: {op.node} is lost")
        return
    if draft.look_at(draft.begun(op.since) + op.timeout + RUN_ALLOWANCE):
        draft.finish(op, False, f"{op.command}: {op.node} has not said how it ended; it may have run")


_BEGIN: dict[OperationType, Callable[[Draft, Operation], str]] = {
    OperationType.SWITCHOVER: _switchover,
    OperationType.FAILOVER: _force,
    OperationType.RESOLVE: _resolve,
    OperationType.RETRY: _retry,
    OperationType.PAUSE: _pause,
    OperationType.RESUME: _pause,
    OperationType.FENCE_CONFIRM: _fence_confirm,
    OperationType.DRAIN: _drain,
    OperationType.UNDRAIN: drains.end,
    OperationType.RUN: _run,
    OperationType.RESTART_PROCESS: _run,
    OperationType.STOP: _stop,
    OperationType.START: _start,
    OperationType.RESTART: restarts.begin,
    OperationType.FENCE: fencing.begin,
    OperationType.CANCEL: planned.cancel,
}
