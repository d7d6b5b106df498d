"""What follows from the situation of a group: one function per outcome of the role table (policy.py).

A function may return a verdict, the phase that an open decision gives the group; without one the phase follows from the
resources.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from hasys.model.records import Failure, Phase
from hasys.model.view import Group, View
from hasys.placement import choice, failback, limits, needs, networks
from hasys.placement.backoff import back_off
from hasys.placement.conditions import first_look
from hasys.placement.draft import Draft
from hasys.placement.phase import Verdict, phase_of
from hasys.placement.policy import Outcome, Policy, Situation, policy_of

STABLE = 600.0
"""Seconds of Running after which earlier failures are forgotten: each node is tried once in that time."""
CALM = 60.0
"""A group that ran this long before it failed does not flap: its first retry waits for nothing."""
FENCED_AGAIN = 5.0
"""A guard that fences a group this soon after its start will do it again: wait this long before the next start."""


def act(draft: Draft, name: str, situation: Situation, outcome: Outcome, seen: str) -> Verdict:
    """Do what the role table says; ``seen`` is the cause for the history."""
    return (_BLOCKED[situation] if outcome is Outcome.BLOCK else _ACT[outcome])(draft, name, seen)


# ---------------------------------------------------------------- one function per outcome
def _stay(draft: Draft, name: str, seen: str) -> Verdict:
    group = draft.groups[name]
    calm = group.record.failures and group.phase is Phase.RUNNING
    if calm and draft.look_at(draft.begun(group.seen.phase_since) + STABLE):
        draft.group(name, replace(group.record, failures={}))
    verdict = _badly_connected(draft, name)
    if verdict is None:
        failback.look(draft, name)
    return verdict


def _badly_connected(draft: Draft, name: str) -> Verdict:
    """Its network is lost there, and nowhere better: it stays, and says why it may not be reached."""
    group = draft.groups[name]
    view, holder = draft.view, group.assignment.node
    trouble = networks.to_leave(group, view)
    if trouble is None or view.now < networks.settled(group, trouble, view):
        return None
    phase, _ = phase_of(group, moved=draft.moved(name))
    if phase not in (Phase.RUNNING, Phase.DEGRADED, Phase.STARTING):
        return None
    elsewhere = choice.complaints(group, view, without=[holder])
    reason = f"{holder}: {trouble.text}; no node is better: {elsewhere}"
    return Phase.STARTING if phase is Phase.STARTING else Phase.DEGRADED, reason


def _place(draft: Draft, name: str, seen: str) -> Verdict:
    """A group that nobody has. After a start of the cluster the preferred node gets time to appear."""
    group = draft.groups[name]
    if group.moving:
        return None
    node = choice.best(group, draft.view)
    grace = first_look(draft.view)
    preferred = _preferred(draft, group)
    if draft.now < grace and node != preferred:
        draft.look_at(grace)
        return Phase.STOPPED, f"waits for {preferred or 'a node'}, which may still be starting"
    if node is None:
        wanted = any(draft.nodes[n].leaving for n in choice.ranked(group) if n in draft.nodes)
        return Phase.STOPPED if wanted else Phase.BLOCKED, (
            f"no node can run it: {choice.obstacles(group, draft.view)}"
        )
    restart = group.assignment.operation if group.owner else ""  # which looks for what it has started
    draft.assign(name, group.assignment.moved(node, "no node had it", operation=restart, revoke=False))
    draft.group_event(name, "GroupAssigned", node=node, cause="its first node that is Ready")
    return None


def _preferred(draft: Draft, group: Group) -> str | None:
    """The node that would be chosen if every member were well."""
    for name in choice.ranked(group):
        node = draft.nodes.get(name)
        away = node is None or node.leaving or bool(choice.waits(name, group, draft.view))
        if node is not None and node.runs_groups and not away and name not in group.record.failures:
            return name
    return None


def _fail_over(draft: Draft, name: str, seen: str) -> Verdict:
    group = draft.groups[name]
    holder = group.assignment.node
    node = choice.best(group, draft.view, without=[holder])
    if node is None and group.owner:
        return Phase.BLOCKED, f"{seen}; it starts when {holder} is back"
    if node is None:
        others = choice.obstacles(group, draft.view, without=[holder])
        return Phase.BLOCKED, f"{seen}; no other node can take it: {others}"
    _take_over(draft, name, node, seen)
    return None


def _take_over(draft: Draft, name: str, node: str, cause: str) -> None:
    holder = draft.groups[name].assignment.node
    draft.move(name, node, cause, "RestartOnNode" if node == holder else "FailoverStarted", revoke=True)


def _start_again(draft: Draft, name: str, seen: str, *, elsewhere: bool) -> Verdict:
    """The guard fenced it: the group is down, so the fastest start is the best one, unless it was just tried."""
    group = draft.groups[name]
    holder = group.assignment.node
    soon = group.seen.epoch_since is not None and draft.now < group.seen.epoch_since + FENCED_AGAIN
    if not choice.why_not(holder, group, draft.view) and not soon:
        _take_over(draft, name, holder, seen)
        return None
    other = choice.best(group, draft.view, without=[holder]) if elsewhere else None
    if other is not None and not (soon and group.assignment.previous_node == other):
        _take_over(draft, name, other, seen)
        return None
    if soon and group.seen.epoch_since is not None:
        draft.look_at(group.seen.epoch_since + FENCED_AGAIN)
        return Phase.FAILED, f"{seen} right after its start; tried again soon"
    excluded = [] if elsewhere else [c.node for c in group.candidates if c.node != holder]
    obstacles = choice.obstacles(group, draft.view, without=excluded)
    return Phase.BLOCKED, f"{seen}; it waits: {obstacles}"


def _move(draft: Draft, name: str, seen: str) -> Verdict:
    """Away from a node that leaves. Nowhere to go: a shutting-down node stops it in order, a drained one keeps it, also
    while the only other node lacks something."""
    group = draft.groups[name]
    holder = group.assignment.node
    if group.moving or holder in group.seen.claims:  # its guard has yet to take the assignment for its oath
        return None
    node, info = choice.best(group, draft.view, without=[holder]), draft.nodes.get(holder)
    ends = info is None or bool(info.record.shutdown_boot_id) or group.candidate(holder) is None
    if node is not None and (ends or not choice.unable(node, group, draft.view)):
        draft.move(name, node, seen, "MoveStarted")
    elif ends:
        return _stop(draft, name, f"{seen} and no other node can take it")
    return None


def _escape(draft: Draft, name: str, seen: str) -> Verdict:
    """Away from a node where nobody is served: as a planned move, for its guard is heard and its release is sooner than
    the end of its lease; the stop gets less time (see ``moves.finish``)."""
    group = draft.groups[name]
    holder = group.assignment.node
    node = choice.best(group, draft.view, without=[holder])
    if group.moving or node is None:
        return None
    draft.move(name, node, seen, "FailoverStarted")
    return None


def _stop(draft: Draft, name: str, seen: str) -> Verdict:
    group = draft.groups[name]
    if group.moving:
        return None
    if group.assignment.node:
        draft.move(name, "", seen, "GroupUnassigned")
    elif group.deleting and not group.seen.may_hold:
        draft.deleted_event(name)
        draft.purge(name)
    return None


def _retreat(draft: Draft, name: str, seen: str) -> Verdict:
    """A resource failed for good on this node. Each node is tried once; then only retries, without ping-pong."""
    group = draft.groups[name]
    holder = group.assignment.node
    if group.record.waits:
        return Phase.FAILED, f"{seen}; {needs.why(draft, name)}"
    calm = group.phase is Phase.RUNNING and draft.now >= draft.begun(group.seen.phase_since) + CALM
    if group.phase is not Phase.FAILED:
        _count_failure(draft, name, seen)
        group = draft.groups[name]
    node = choice.untried(group, draft.view, without=[holder])
    if node is not None:
        draft.move(name, node, seen, "MoveStarted")
        return None
    due = draft.now if group.phase is not Phase.FAILED else draft.begun(group.seen.phase_since)
    due += 0.0 if calm else back_off(_failed(group, holder))
    if not draft.look_at(due):
        gates = choice.gates(group)
        if group.owner:
            return Phase.FAILED, f"{seen}; it is tried again, later each time"
        return Phase.FAILED, f"{seen}; no other node is left to try, it is tried again with back-off{gates}"
    if not calm:
        _retry(draft, name, "the back-off time passed")
        return None
    _retry(draft, name, seen, without=[holder])
    # From Running the phase would become Degraded, which means that the group serves.
    return (Phase.FAILED, f"{seen}; tried again soon") if draft.groups[name].assignment.node == holder else None


def _evade(draft: Draft, name: str, seen: str) -> Verdict:
    """A monitor speaks against the node, though the group runs there: a better node, each tried once, or none."""
    group = draft.groups[name]
    if group.moving:
        return None
    holder = group.assignment.node
    if excuse := needs.excuse(draft, name):
        return _degraded(group, f"{seen}; {excuse}")
    if not draft.look_at(min(draft.begun(f.since) + f.patience for f in group.against(holder))):
        return _degraded(group, seen)
    node = choice.untried(group, draft.view, without=[holder])
    if node is None and group.owner:
        return _degraded(group, f"{seen}; it gets no clients as long as another node serves")
    if node is None:
        return _degraded(group, f"{seen}; no other node is better{choice.gates(group)}")
    _count_failure(draft, name, seen)
    draft.move(name, node, seen, "MoveStarted")
    return None


def _stay_unfit(draft: Draft, name: str, seen: str) -> Verdict:
    return _degraded(draft.groups[name], f"{seen}; {_hint(draft, name)}: hasys switchover")


def _degraded(group: Group, reason: str) -> Verdict:
    """It serves, but something speaks against it; what the resources say of themselves counts more."""
    phase, why = phase_of(group, moved=False)
    return (Phase.DEGRADED, f"{reason}; {why}" if why else reason) if phase in (Phase.RUNNING, Phase.DEGRADED) else None


def _halt(draft: Draft, name: str, seen: str) -> Verdict:
    """A monitor asked for a stop: nobody starts it again before the operator says so."""
    if draft.groups[name].moving:
        return None
    draft.move(name, "", seen, "GroupUnassigned")
    draft.group(name, replace(draft.groups[name].record, paused=True))
    draft.group_event(name, "GroupPaused")
    return None


def _retry(draft: Draft, name: str, cause: str, *, without: Sequence[str] = ()) -> None:
    """Where it failed least, rather elsewhere than where it just failed: what is broken on one node is not tried there
    for ever while another may have mended. Without any other choice where it is."""
    group = draft.groups[name]
    holder = group.assignment.node
    nodes = choice.able(group, draft.view, without=without)
    node = min(nodes, key=lambda n: (_failed(group, n), n == holder), default=holder)
    if node != holder:
        draft.move(name, node, cause, "Retrying")
        return
    draft.assign(name, group.assignment.again(cause))
    draft.group_event(name, "Retrying", node=node, cause=cause)


def _failed(group: Group, node: str) -> int:
    """How often the group failed there, as far as it is remembered."""
    known = group.record.failures.get(node)
    return known.count if known else 0


def _count_failure(draft: Draft, name: str, seen: str) -> None:
    group = draft.groups[name]
    holder, epoch = group.assignment.node, group.assignment.epoch
    known = group.record.failures.get(holder)
    failure = Failure(epoch, seen, known.count + 1 if known else 1)
    elsewhere = {node: known for node, known in group.record.failures.items() if node != holder}
    draft.group(name, replace(group.record, failures={**elsewhere, holder: failure}))
    draft.group_event(name, "StartFailed", node=holder, cause=seen)


# ---------------------------------------------------------------- what Manual and a pause leave to the operator
def _hint(draft: Draft, name: str) -> str:
    return hint(draft.groups[name], draft.view)


def hint(group: Group, view: View) -> str:
    """Why it does not move by itself."""
    policy = policy_of(group, view)
    if policy is Policy.LIMITED:
        return limits.hint(group)
    return "it is paused" if policy is Policy.PAUSED else "failover is Manual"


def _wait_to_start(draft: Draft, name: str, seen: str) -> Verdict:
    cause = draft.groups[name].assignment.cause
    return Phase.STOPPED, (
        f"nobody has it and {_hint(draft, name)}: hasys resume, or hasys switchover" + (f"; {cause}" if cause else "")
    )


def _wait_to_move(draft: Draft, name: str, seen: str) -> Verdict:
    return Phase.BLOCKED, f"{seen}; {_hint(draft, name)}: hasys switchover, or mend the node"


def _wait_to_retry(draft: Draft, name: str, seen: str) -> Verdict:
    limited = policy_of(draft.groups[name], draft.view) is Policy.LIMITED
    phase = Phase.BLOCKED if limited else Phase.FAILED
    if draft.groups[name].phase is not phase:
        _count_failure(draft, name, seen)
    return phase, f"{seen}; {_hint(draft, name)}: hasys retry, or hasys switchover"


def _wait_for_start(draft: Draft, name: str, seen: str) -> Verdict:
    """The cause of its assignment says who stopped it."""
    return None


_BLOCKED: dict[Situation, Callable[[Draft, str, str], Verdict]] = {
    Situation.STOPPED: _wait_for_start,
    Situation.NOBODY: _wait_to_start,
    Situation.LOST: _wait_to_move,
    Situation.GAVE_UP: _wait_to_move,
    Situation.CUT_OFF: _wait_to_move,
    Situation.NO_GATEWAY: _wait_to_move,
    Situation.IDLE: _wait_to_move,
    Situation.FAILED: _wait_to_retry,
}

_ACT: dict[Outcome, Callable[[Draft, str, str], Verdict]] = {
    Outcome.STAY: _stay,
    Outcome.PLACE: _place,
    Outcome.FAIL_OVER: _fail_over,
    Outcome.RESTART: partial(_start_again, elsewhere=True),
    Outcome.RESTART_HERE: partial(_start_again, elsewhere=False),
    Outcome.RETREAT: _retreat,
    Outcome.EVADE: _evade,
    Outcome.HALT: _halt,
    Outcome.STAY_UNFIT: _stay_unfit,
    Outcome.MOVE: _move,
    Outcome.ESCAPE: _escape,
    Outcome.STOP: _stop,
}
