"""What would follow if an operation were asked for, or a node died, now. Pure: the leader's own decision, taken on a
copy of what it sees, and written nowhere."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from hasys.model.networks import Fault, Trouble
from hasys.model.records import OperationRecord, OperationState, Phase
from hasys.model.view import Group, Node, Operation, OperationType, View
from hasys.placement import choice, destinations
from hasys.placement import needs as needed
from hasys.placement.conditions import condition_of, first_look
from hasys.placement.decide import look
from hasys.placement.decision import Write
from hasys.placement.draft import Draft
from hasys.placement.outcomes import hint
from hasys.placement.policy import Policy, policy_of
from hasys.placement.redundancy import no_majority, voters, why_alone


@dataclass(frozen=True, slots=True)
class Fate:
    """What would become of a group."""

    before: str
    """The node that has it now; empty: nobody, or one that is lost already."""
    node: str
    """That would have it; empty: nobody would serve."""
    reason: str = ""
    """Why nobody would, or why it would wait or stay."""
    alone: str = ""
    """Why the loss of its node would not be survived then; empty: it would."""
    in_order: bool = False
    """It would stop on its node before it starts elsewhere."""


def known_at(view: View) -> float:
    """When a new leader has heard everybody who can be heard; before that it calls nobody lost."""
    return max(first_look(view), view.silent_since + view.timing.suspicion)


def asked(operation: Operation, view: View) -> tuple[OperationRecord, Mapping[str, Fate]]:
    """How far the operation would be after the leader's next look, and the groups that it would change; also its own,
    and what could not leave the node that it empties."""
    if operation.type is OperationType.SWITCHOVER and operation.group in view.groups:
        prepared = destinations.once_prepared(view.groups[operation.group], operation.node, view)
        view = replace(view, groups={**view.groups, operation.group: prepared})
    long_ago = min(view.silent_since, view.now - 2 * view.timing.ttl)  # a new leader would only begin it later
    draft = look(replace(view, operations=(*view.operations, operation), silent_since=long_ago))
    steps = (step for change in draft.decision().changes for step in change.steps if isinstance(step, Write))
    records = {step.name: step.record for step in steps if isinstance(step.record, OperationRecord)}
    left = operation.node if operation.node in draft.nodes and draft.nodes[operation.node].leaving else ""
    fates = {}
    for name, group in draft.groups.items():
        before = view.groups[name].assignment.node
        if name == operation.group or group.assignment.node != before or (left and before == left):
            fates[name] = _fate(_holder(view.groups[name], view), group, draft)
    record = records.get(operation.name, operation.record)
    if operation.type is OperationType.STOP and not record.message:
        record = replace(record, message=needed.left_alone(operation.group, view.groups))
    return record, fates


def needs(operation: Operation, view: View) -> str:
    """What a refused forced move would need besides, as the operation's field is called; empty: that helps nothing."""
    if operation.type is not OperationType.FAILOVER or (operation.accept_loss and operation.accept_mixture):
        return ""
    record, _ = asked(replace(operation, accept_loss=True, accept_mixture=True), view)
    if record.state is OperationState.FAILED:
        return ""
    return "acceptMixture" if operation.accept_loss else "acceptLoss"


def lost(name: str, view: View) -> Mapping[str, Fate]:
    """The groups that would move, stop, or be without another node, if this one fell silent for good."""
    after = _without(name, view)
    if view.nodes[name].seen.needed:
        fates = {group.name: _undecided(group, name, view, after) for group in view.groups.values()}
    else:
        draft = look(after)
        fates = {name: _fate(_holder(view.groups[name], view), group, draft) for name, group in draft.groups.items()}
    return {name: fate for name, fate in fates.items() if _suffers(view.groups[name], fate, view)}


def site_lost(node: str, view: View) -> Mapping[str, Fate]:
    """The same if everybody at the site of this node fell silent for good."""
    site = view.nodes[node].site
    gone, after = [name for name, one in view.nodes.items() if one.site == site], view
    for name in gone:
        after = _without(name, after)
    deciding = voters(after)
    if 2 * sum(one.seen.connected for one in deciding.values()) > len(deciding):
        draft = look(after)
        fates = {name: _fate(_holder(view.groups[name], view), group, draft) for name, group in draft.groups.items()}
    else:
        fates = {name: _waits_for_a_word(group, view, after) for name, group in view.groups.items()}
    return {name: fate for name, fate in fates.items() if _suffers(view.groups[name], fate, view)}


def _waits_for_a_word(group: Group, view: View, after: View) -> Fate:
    """The sites that are left do not decide by themselves."""
    left = [
        one.node
        for one in group.candidates
        if one.node in after.nodes and not condition_of(after.nodes[one.node], after).lost
    ]
    able = [name for name in left if after.nodes[name].copies]
    reason = (
        f"an operator can let it start there: 'hasys site recover' on {able[0]}"
        if able
        else "no node elsewhere may run it"
    )
    return Fate(_holder(group, view), "", reason)


def unplugged(place: tuple[str, str], view: View) -> Mapping[str, Fate]:
    """The same if an interface of a node lost its link, while the node is still reached: (node, interface)."""
    name, interface = place
    node = view.nodes[name]
    others = (trouble for trouble in node.seen.networks if trouble.interface != interface)
    networks = (*others, Trouble(interface, Fault.LINK, f"interface {interface} has no carrier"))
    without = replace(node, seen=replace(node.seen, networks=networks, networks_since=None))
    draft = look(replace(view, nodes={**view.nodes, name: without}))
    fates = {group: _fate(_holder(view.groups[group], view), after, draft) for group, after in draft.groups.items()}
    return {group: fate for group, fate in fates.items() if _suffers(view.groups[group], fate, view)}


def _suffers(group: Group, fate: Fate, view: View) -> bool:
    """Is it worse off than now, or elsewhere?"""
    worse = fate.reason and fate.reason != group.record.reason
    return bool(fate.before) and bool(fate.node != fate.before or worse or (fate.alone and not why_alone(group, view)))


def _holder(group: Group, view: View) -> str:
    """The node that has the group, as far as it is there."""
    node = view.nodes.get(group.assignment.node)
    return node.name if node is not None and not condition_of(node, view).lost else ""


def _fate(before: str, group: Group, draft: Draft) -> Fate:
    """Of a group as the leader would decide."""
    node, waits = group.assignment.node, group.phase in (Phase.BLOCKED, Phase.DEGRADED)
    if node not in draft.nodes or draft.condition(node).lost:
        return Fate(before, "", group.record.reason if waits or node else group.assignment.cause)
    lacking = draft.nodes[node].seen.unable.get(group.name, "") if node != before else ""
    reason = group.record.reason if waits else lacking
    if draft.nodes[node].leaving:
        reason = f"no other node can take it: {choice.obstacles(group, draft.view, without=[node])}"
    return Fate(before, node, reason, why_alone(group, draft.view), group.moving)


def _undecided(group: Group, gone: str, view: View, after: View) -> Fate:
    """Without a majority nobody decides: every node stops what it has; of two nodes each keeps it, and by their policy
    takes over what the other one had."""
    holder = _holder(group, view)
    if holder != gone and view.by_tokens:
        return Fate(holder, holder, alone=why_alone(group, after))
    if not view.taking_over:
        return Fate(holder, "", no_majority(gone, view))
    if policy_of(group, view) in (Policy.MANUAL, Policy.PAUSED):
        return Fate(holder, "", hint(group, view))
    why = why_alone(group, view)
    node = "" if why else choice.best(group, view, without=[gone]) or ""
    return Fate(holder, node, why, choice.obstacles(group, after, without=[node]) if node else "")


def _without(name: str, view: View) -> View:
    """The picture once the node has been silent for long enough to count as lost."""
    gone = view.nodes[name]
    silent = replace(gone, seen=replace(gone.seen, heard=None, confirmed=None, connected=False))
    after = replace(view, nodes={**view.nodes, name: silent})
    deciding = voters(after)
    there = sum(node.seen.connected for node in deciding.values())

    def needed(node: Node) -> Node:
        alone = node.name in deciding and node.seen.connected and 2 * (there - 1) <= len(deciding)
        return replace(node, seen=replace(node.seen, needed=alone or node.seen.needed))

    return replace(after, nodes={other: needed(node) for other, node in after.nodes.items()})
