"""One look at one group: what its situation asks for (policy.py, outcomes.py), what a move in progress asks for, who
else may hold it (holders.py), and the phase that follows."""

from __future__ import annotations

import math
from dataclasses import replace

from hasys.model.records import Assignment, Phase
from hasys.placement import (
    destinations,
    directories,
    farms,
    holders,
    limits,
    moves,
    needs,
    networks,
    outcomes,
    planned,
    reboots,
    relays,
)
from hasys.placement.conditions import lost_at
from hasys.placement.draft import Draft
from hasys.placement.phase import Verdict, is_outdated, phase_of
from hasys.placement.policy import FAULTS, TABLE, Situation, idle_at, policy_of, situation_of


def look(draft: Draft, name: str) -> None:
    """Decide about one group and record what follows."""
    planned.end_pause(draft, name)
    planned.end_stop(draft, name)
    group = draft.groups[name]
    if group.farm and not draft.view.farms:
        _settle(draft, name, (Phase.BLOCKED, "mode Farm needs every member to run a version that knows it"))
        return
    if why := _taken_elsewhere(draft, name):
        _settle(draft, name, (Phase.BLOCKED, why))
        return
    if holders.adopt_oath(draft, name):
        _settle(draft, name, None)
        _watch_holder(draft, name)
        return
    moves.finish(draft, name)
    destinations.look(draft, name)
    directories.look(draft, name)
    if waits := directories.asked(draft, name):
        _settle(draft, name, (Phase.STOPPED, waits))
        return
    if group.owner and _leaves(draft, name):
        return
    needs.look(draft, name)
    group = draft.groups[name]
    situation, seen = situation_of(group, draft.view)
    before = draft.groups[name].assignment
    outcome = TABLE[situation, policy_of(group, draft.view)]
    lost = draft.nodes[group.assignment.node].record if situation is Situation.LOST else None
    if lost is not None and draft.view.by_tokens and not lost.fence_confirmed:
        verdict = holders.needs_fence_confirm(draft, name, seen)
    else:
        verdict = outcomes.act(draft, name, situation, outcome, seen)
    if name in draft.groups:
        _note_failover(draft, name, situation, before)
        if group.farm and situation is Situation.SERVING:
            relays.look(draft, name)
        verdict = verdict or needs.held_up(draft, name) or holders.blocked(draft, name)
        _settle(draft, name, relays.verdict(draft, name) if group.farm and verdict is None else verdict)
        _watch_holder(draft, name)


def _taken_elsewhere(draft: Draft, name: str) -> str:
    """Why it may run at another site, where an operator can have let it start; empty: it does not."""
    view, group = draft.view, draft.groups[name]
    if not view.elsewhere or len({draft.nodes[c.node].site for c in group.candidates if c.node in draft.nodes}) < 2:
        return ""
    return f"{', '.join(view.elsewhere)} may have taken over and does not answer; if that is not so: hasys site confirm"


def _leaves(draft: Draft, name: str) -> bool:
    """Is the seat of a farm about to stop in order?"""
    group = draft.groups[name]
    why = "" if group.deleting or group.assignment.stopped else farms.why_away(group, draft.view)
    if not why or draft.condition(group.candidates[0].node).lost:
        return False
    _settle(draft, name, farms.leave(draft, name, why))
    _watch_holder(draft, name)
    return True


def _note_failover(draft: Draft, name: str, situation: Situation, before: Assignment) -> None:
    """Count a move that a fault brought about, and have the node rebooted that it left, if the group asks for it."""
    after = draft.groups[name].assignment
    if situation in FAULTS and after.epoch != before.epoch and before.node and after.node not in ("", before.node):
        group = draft.groups[name]
        failovers = limits.counted(group, draft.view)
        if failovers != group.record.failovers:
            draft.group(name, replace(group.record, failovers=failovers))
        reboots.want(draft, name, before)
    free = limits.free_at(draft.groups[name], draft.view)
    if free is not None:
        draft.look_at(free)


_PHASE_EVENTS = {
    Phase.RUNNING: "GroupRunning",
    Phase.DEGRADED: "GroupDegraded",
    Phase.FAILED: "GroupFailed",
    Phase.BLOCKED: "GroupBlocked",
    Phase.STOPPED: "GroupStopped",
}

_ON_ITS_WAY = (Phase.STARTING, Phase.STOPPING, Phase.FAILING_OVER)


def _settle(draft: Draft, name: str, verdict: Verdict) -> None:
    """Write the phase; entering one that somebody should know of is an event.

    Who had it before and is out is forgotten, for what is deleted from the group goes only then. Mostly a phase is
    entered at that moment, and one write says both. Not when a new leader learns it after it saw the group run, when a
    group without resources starts again, nor when what lingers on a lost node outlives the move: so a group that is on
    no way is looked at whatever its phase was.
    """
    group = draft.groups[name]
    if verdict is None and group.assignment.node and is_outdated(group, draft.view):
        verdict = Phase.STARTING, f"{group.assignment.node} starts it"
    phase, reason = verdict or phase_of(group, moved=draft.moved(name))
    if phase is Phase.RUNNING and (degraded := [r for r in group.resources if r.degraded and group.current(r)]):
        phase, reason = Phase.DEGRADED, "; ".join(f"{r.name}: {r.message}" for r in degraded)
    entered = phase is not group.phase
    left = group.assignment.let_go(group.seen.may_hold)
    if (entered or phase not in _ON_ITS_WAY) and left != group.assignment and not group.deleting:
        draft.assign(name, left)
    record = draft.groups[name].record
    if (record.phase, record.reason) != (phase, reason):
        draft.group(name, replace(record, phase=phase, reason=reason))
    told = group.owner and phase in (Phase.FAILED, Phase.BLOCKED)  # by its farm, and others serve
    if entered and phase in _PHASE_EVENTS and not told:
        draft.group_event(name, _PHASE_EVENTS[phase], node=group.assignment.node, cause=reason)


def _watch_holder(draft: Draft, name: str) -> None:
    """Look again when the holder would count as lost, its network as lost for good, or as idle."""
    group = draft.groups[name]
    node = draft.nodes.get(group.assignment.node)
    if node is not None:
        draft.look_at(lost_at(node, draft.view))
        if (idle := idle_at(group, draft.view)) < math.inf:
            draft.look_at(idle)
        trouble = networks.to_leave(group, draft.view)
        if trouble is not None:
            draft.look_at(networks.settled(group, trouble, draft.view))
