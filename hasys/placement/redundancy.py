"""Would the loss of a group's node be survived? If not: why, and the alert that says so once.

What status shows is of the moment. The alert waits until nothing that bears on the group (its nodes, the voters, its
phase and monitors) has changed for a while: a node that comes straight back is no news, and nothing is worked out
for it while groups move. Of two nodes alone the one that is left needs no majority where their policy lets it take
over; with the policy safe nothing is ever redundant. For both the event of the lost node is the alert.
"""

from __future__ import annotations

from dataclasses import replace

from hasys.model.records import Phase
from hasys.model.view import Group, Node, Role, View
from hasys.placement import choice, directories, relays
from hasys.placement.draft import Draft

STEADY = 5.0
"""Seconds without a change before the alert, and before its end is told."""


def why_alone(group: Group, view: View) -> str:
    """Why the loss of the group's node would not be survived; empty: it would."""
    if group.oath_holder:
        return f"{group.oath_holder} may serve it"  # which node does is decided in a moment
    holder = group.assignment.node
    if not holder:
        return "no node has it"
    needed = holder in view.nodes and view.nodes[holder].seen.needed and not view.taking_over
    if group.farm:
        return relays.why_alone(group, view) or (no_majority(holder, view) if needed else "")
    spare = [  # asked in each decision: the first good one will do
        c.node for c in group.candidates if c.node != holder and not choice.waits(c.node, group, view)
    ]
    if not needed and any(
        not group.unfit(n) and not choice.why_not(n, group, view) and not _hindered(n, group, view) for n in spare
    ):
        return ""
    others = choice.able(group, view, without=[holder])
    if not others:
        return choice.obstacles(group, view, without=[holder])
    if needed:
        return no_majority(holder, view)
    return "; ".join(f"{node}: {group.unfit(node) or _hindered(node, group, view)}" for node in others)


def no_majority(node: str, view: View) -> str:
    """What the loss of a node means that is needed for a majority."""
    away = [name for name, info in sorted(voters(view).items()) if not info.seen.connected and name != node]
    return f"without {node} there would be no majority" + (f": {', '.join(away)} not reached" if away else "")


def _hindered(node: str, group: Group, view: View) -> str:
    """What keeps a node that is Ready from taking over in time, or at all; of two nodes, what keeps it from doing so by
    itself, in its guard's words: the arbiter's disk, say."""
    info = view.nodes.get(node)
    if info is None:
        return ""
    if not info.seen.follows:
        return "its agent has not heard yet that it is back"
    if directories.follows_writer(node, group, view):  # enough for a planned move, but not for a failover
        return directories.why_incomplete(node, group, view)
    return choice.unable(node, group, view) or (info.seen.message if view.taking_over else "")


def voters(view: View) -> dict[str, Node]:
    """The members that decide by majority."""
    return {name: info for name, info in view.nodes.items() if info.role is not Role.OBSERVER and not info.copies}


def look(draft: Draft) -> None:
    """Tell of each group that serves when it has lost its redundancy, and when it has it back."""
    if draft.view.by_tokens:
        return
    changed = {
        name: max(draft.begun(n.seen.state_since), draft.begun(n.seen.connected_since))
        for name, n in draft.nodes.items()
    }
    of_voters = max((changed[name] for name in voters(draft.view)), default=draft.now)
    for name, group in list(draft.groups.items()):
        if len(group.candidates) < 2 or group.phase not in (Phase.RUNNING, Phase.DEGRADED) or group.moving:
            continue
        nodes = (changed[c.node] for c in group.candidates if c.node in changed)
        seen = (group.seen.epoch_since, group.seen.phase_since, *(f.since for f in group.findings))
        if draft.look_at(max(of_voters, *nodes, *(draft.begun(since) for since in seen)) + STEADY):
            _tell(draft, name)


def _others(draft: Draft, group: Group) -> list[Node]:
    """The group's nodes but the one that has it."""
    names = (c.node for c in group.candidates if c.node != group.assignment.node)
    return [draft.nodes[name] for name in names if name in draft.nodes]


def _tell(draft: Draft, name: str) -> None:
    group = draft.groups[name]
    why = why_alone(group, draft.view)
    if bool(why) is bool(group.record.alone):
        return
    if not why and any(draft.condition(n.name).ready and not n.seen.told for n in _others(draft, group)):
        return  # a new leader hears within seconds what they lack
    holder = group.assignment.node
    draft.group(name, replace(group.record, alone=why))
    if why:
        draft.group_event(name, "RedundancyLost", node=holder, cause=why)
    else:
        draft.group_event(name, "RedundancyBack", node=holder)
