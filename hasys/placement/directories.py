"""Which nodes may start a group with replicated directories, by what their copies say.

A whole copy goes before one that was rebooted: that one may lack what was not synced. It is let in only when no whole
one was heard for one failover bound, since the last writer could go on alone, and lose copies, for so long.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from hasys.model.copyset import SITE, CopySet, formed, told, told_apart
from hasys.model.errors import Refused
from hasys.model.records import Phase
from hasys.model.view import Group, View
from hasys.placement.conditions import condition_of, contact_since, first_look, in_contact, is_manual
from hasys.placement.draft import Draft

GRACE = 10.0
"""Seconds for a node to report its replica: of a new group, or after the whole cluster has started."""
SAYS = 3.0
"""Seconds after which a node that heard of a leader has said how its copy is."""


def lives(group: Group, view: View) -> Mapping[str, str]:
    """The lives of the copies that are heard now; empty for one that cannot be used."""
    found = {}
    for name, copied in group.copied.items():
        node = view.nodes.get(name)
        if (
            node is not None
            and in_contact(node, view)
            and (not copied.life or _of_this_boot(copied.life, node.seen.boot_id))
        ):
            found[name] = "" if is_modified(name, group) else copied.life
    return found


def is_modified(node: str, group: Group) -> bool:
    """Return whether another program changed the replica on this node, and the set has not accepted it since."""
    copied = group.copied.get(node)
    if copied is None or copied.notes is None:
        return False
    return copied.notes.modified and group.record.directories.members.get(node) != copied.life


def _of_this_boot(life: str, boot: str) -> bool:
    """Both begin with the kernel's number of the boot: before its agent has looked, a node says nothing of its copy."""
    return life.partition(".")[0] == boot.partition(".")[0]


def why_not(node: str, group: Group, view: View) -> str:
    """Return why an orderly move could not start from the replica on this node, or "" if it could."""
    if not follows_writer(node, group, view):
        return why_incomplete(node, group, view)
    if node in group.copied[group.record.directories.writer].lagging:
        return "its replica of the directories lags too far behind for a planned move"
    return ""  # it gets the last batch when the group has stopped, before the group starts there


def follows_writer(node: str, group: Group, view: View) -> bool:
    """Tell whether the node has an asynchronous replica to which a live writer can still send the last batch."""
    record, a = group.record.directories, group.assignment
    writer, holder = group.copied.get(record.writer), view.nodes.get(record.writer)
    if writer is None or holder is None or a.node != record.writer or node in record.members:
        return False
    alive = not condition_of(holder, view).lost and holder.seen.released.get(group.name, 0) < a.epoch
    return alive and writer.writes and node in writer.followed


def why_incomplete(node: str, group: Group, view: View) -> str:
    """Return why the replica on this node may lack an acknowledged write, or "" if it has all of them."""
    record = group.record.directories
    if not group.has_directories:
        return ""
    if not record.members:
        found = _first(group, view)
        return found if isinstance(found, str) else ""
    if is_modified(node, group) and not record.is_chosen(node):
        return "its replica of the directories was modified while hasys did not protect it"
    names = " and ".join(sorted(record.members))
    if node not in record.members:
        half = "; its own is a mixture of old and new files until it has caught up" if is_mixed(node, group) else ""
        return f"only the copy of its directories on {names} has everything{half}"
    if record.permitted == node:
        return ""
    life = lives(group, view).get(node)
    if life is None:
        return "nothing is known yet of its copy of the directories"
    if not life:
        return "its copy of the directories cannot be used"
    if life != record.members[node]:
        return "its copy of the directories may lack what was not synced when it went down"
    return ""


def is_mixed(node: str, group: Group) -> bool:
    """Did a join begin there that has not ended? Then its files never stood beside each other like this."""
    copied = group.copied.get(node)
    return node not in group.record.directories.members and bool(copied and copied.notes and copied.notes.joining)


def asked(draft: Draft, name: str) -> str:
    """A new group waits a moment for the word of its nodes, and nobody is alarmed; empty: it does not."""
    group = draft.groups[name]
    if not group.has_directories or group.record.directories.members or group.assignment.node or group.assignment.last:
        return ""
    if group.phase is Phase.BLOCKED:
        return ""  # its time is over, and that was told
    found = _first(group, draft.view)
    return "" if not isinstance(found, str) or draft.look_at(draft.begun(group.seen.phase_since) + GRACE) else found


def look(draft: Draft, name: str) -> None:
    """Form the set when there is none, and let a rebooted copy in when no whole one is heard."""
    group = draft.groups[name]
    if not group.has_directories or group.deleting:
        return
    if group.record.directories.members:
        if not _hear_notes(draft, group):
            _permit(draft, group)
        return
    found = _first(group, draft.view)
    if isinstance(found, CopySet):
        found = replace(found, generation=max(found.generation, group.record.directories.generation + 1))
        draft.group(name, replace(group.record, directories=found))


def _hear_notes(draft: Draft, group: Group) -> bool:
    """Who went on alone may have died before it could report: then its notes are newer than the record."""
    record = group.record.directories
    if draft.view.taking_over:
        return _hear_both(draft, group)
    notes = [copied.notes for copied in group.copied.values() if copied.notes is not None]
    if draft.view.met_later_site:  # What that site recorded has a higher generation, and was given up.
        notes = [one for one in notes if one.copies.generation < record.generation + SITE // 2]
    try:
        newer = told(record, notes)
    except Refused:
        return False  # two histories met: status says who has which copy, and an operator chooses
    if newer is not record:
        draft.group(group.name, replace(group.record, directories=newer))
    return newer is not record


def _hear_both(draft: Draft, group: Group) -> bool:
    """Two nodes of which each may have gone on without the other. While one of them writes, its own word counts; then
    that of both. True: it was heard, or is waited for."""
    view, record, heard = draft.view, group.record.directories, lives(group, draft.view)
    if group.seen.claims or any(group.copied[node].writes for node in heard):
        return True
    if any(candidate.node not in heard for candidate in group.candidates):
        return False
    if not draft.look_at(max(first_look(view), view.leader_since + SAYS)):
        return True
    newer = told_apart(record, [copied.notes for copied in group.copied.values() if copied.notes is not None])
    if newer is not record:
        draft.group(group.name, replace(group.record, directories=newer))
    return newer is not record


def _first(group: Group, view: View) -> CopySet | str:
    """The set by the word of all nodes, or why there is none yet."""
    nodes = [c.node for c in sorted(group.candidates, key=lambda c: (-c.priority, c.node))]
    missing = [node for node in nodes if node not in group.copied or not group.copied[node].life]
    if needed := [node for node in missing if not _never_wrote(node, group, view)]:
        return f"which copy of its directories counts is not known before {' and '.join(needed)} can say what is there"
    nodes = [node for node in nodes if node not in missing]
    notes = {node: group.copied[node].notes for node in nodes}
    filled = [node for node in nodes if group.copied[node].files]
    first = group.first_copy or (filled[0] if len(filled) == 1 else "" if filled else nodes[0])
    if any(notes.values()):
        first = group.first_copy  # Among existing replicas, only the user's own choice may override their notes.
    elif not first:
        return f"{' and '.join(filled)} have files there: say whose count, as in spec.firstCopy: {filled[0]}"
    try:
        return formed(notes, first)
    except Refused as e:
        return str(e)


def _never_wrote(node: str, group: Group, view: View) -> bool:
    """Is it at another site, and does nobody at home know that the group ran there?"""
    candidate, known = group.candidate(node), view.nodes.get(node)
    if known is None or known.site == view.home or (candidate is not None and candidate.takeover):
        return False
    home = {name for name, one in view.nodes.items() if one.site == view.home}
    heard = [copied.notes for name, copied in group.copied.items() if name in home]
    return bool(heard) and all(notes is None or notes.copies.writer != node for notes in heard)


def _permit(draft: Draft, group: Group) -> None:
    record, view = group.record.directories, draft.view
    heard = lives(group, view)
    if record.permitted and heard.get(record.permitted):
        return
    if whole := record.whole(heard):
        _permit_last_writer(draft, group, whole, heard)
        return
    # Others have to wait until the last writer gives the set back. A modified one does so once the group moves.
    steps_down = record.writer in heard and is_modified(record.writer, group)
    able = {record.writer} if record.kept and not steps_down else record.members.keys()
    usable = [node for node in record.members if heard.get(node) and node in able]
    silent = [view.nodes[node] for node in record.members if node not in heard and node in view.nodes]
    if not usable:
        return
    for node in silent:
        if in_contact(node, view):  # It has just booted. Going on without it would report a loss that is none.
            deadline = view.leader_since + max(GRACE, view.timing.failover_bound)
        else:
            deadline = max(contact_since(node, view), view.leader_since) + view.timing.failover_bound
        if not draft.look_at(deadline):
            return
    last, doubtful = group.assignment.last, {node for node in usable if _is_doubtful(node, group)}
    chosen = min(usable, key=lambda node: (node in doubtful, node != last, -_priority(group, node), node))
    after = record.permitting(chosen, heard)
    # A doubtful replica starts a new line, so that the others quarantine whatever differs from it.
    draft.group(group.name, replace(group.record, directories=replace(after, lossy=after.lossy or chosen in doubtful)))
    if after.lossy:
        names = " and ".join(sorted(node.name for node in silent))
        cause = f"{names} is silent, and the copy of its directories here may lack what was not synced"
        draft.group_event(group.name, "CommitsGivenUp", node=chosen, cause=cause)


def _permit_last_writer(draft: Draft, group: Group, whole: frozenset[str], heard: Mapping[str, str]) -> None:
    """Let the last writer start after a planned shutdown of its site.

    The orderly stop sent the last batch to another site, so after the reboot only that site has a complete replica, and
    the group never goes there by itself. The writer has everything that was synced, as it would without that site. It
    starts a new timeline, so that the others quarantine whatever differs.
    """
    record, view = group.record.directories, draft.view
    writer = record.writer
    if group.assignment.node or not heard.get(writer) or is_manual(writer, group, view):
        return
    if writer not in record.members or _of_this_boot(record.members[writer], heard[writer]):
        return  # Without a reboot, a new incarnation means a disk error.
    notes = group.copied[writer].notes
    if notes is None or notes.joining or (notes.line, notes.copies.begun) != (record.line, record.begun):
        return  # The disk was replaced or restored.
    if any(notes.copies.members.get(node) != record.members[node] for node in whole):
        return  # The replica is from before the last batch.
    others = [view.nodes.get(node) for node in record.members if node in whole or node not in heard]
    if all(node is not None and node.site != view.home and is_manual(node.name, group, view) for node in others):
        after = replace(record.permitting(writer, heard), lossy=True)
        draft.group(group.name, replace(group.record, directories=after))


def _is_doubtful(node: str, group: Group) -> bool:
    """Return whether the replica has given up its line, because it cannot rule out changes by other programs."""
    notes = group.copied[node].notes
    return notes is not None and bool(notes.copies.line) and not notes.line


def _priority(group: Group, node: str) -> int:
    found = group.candidate(node)
    return found.priority if found is not None else -1
