"""Which nodes may start a group with replicated directories, by what their copies say.

A whole copy goes before one that was rebooted: that one may lack what was not synced. It is let in only when no whole
one was heard for one failover bound, since the last writer could go on alone, and lose copies, for so long.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from hasys.model.copyset import SITE_GENERATION_STEP, CopySet, initial_set, merge_offline_changes, resolve_divergence
from hasys.model.errors import Refused
from hasys.model.records import Phase
from hasys.model.view import ClusterView, Group
from hasys.placement.conditions import condition_of, discovery_deadline, is_in_contact, is_manual, timeout_start
from hasys.placement.draft import DecisionBuilder

REPORT_GRACE_SECONDS = 10.0
"""Seconds for a node to report its replica: of a new group, or after the whole cluster has started."""
REPORT_DELAY_SECONDS = 3.0
"""Seconds after which a node that heard of a leader has said how its copy is."""


def current_incarnations(group: Group, view: ClusterView) -> Mapping[str, str]:
    """The lives of the copies that are heard now; empty for one that cannot be used."""
    incarnations = {}
    for name, replica in group.copied.items():
        node = view.nodes.get(name)
        if (
            node is not None
            and is_in_contact(node, view)
            and (not replica.incarnation or _is_same_boot(replica.incarnation, node.seen.boot_id))
        ):
            incarnations[name] = "" if is_modified(name, group) else replica.incarnation
    return incarnations


def is_modified(node: str, group: Group) -> bool:
    """Return whether another program changed the replica on this node, and the set has not accepted it since."""
    replica = group.copied.get(node)
    if replica is None or replica.notes is None:
        return False
    return replica.notes.modified and group.record.directories.members.get(node) != replica.incarnation


def _is_same_boot(incarnation: str, boot_id: str) -> bool:
    """Both begin with the kernel's number of the boot: before its agent has looked, a node says nothing of its copy."""
    return incarnation.partition(".")[0] == boot_id.partition(".")[0]


def find_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Return why an orderly move could not start from the replica on this node, or "" if it could."""
    if not can_receive_final_batch(node, group, view):
        return explain_incomplete(node, group, view)
    if node in group.copied[group.record.directories.writer].lagging:
        return "its replica of the directories lags too far behind for a planned move"
    return ""  # it gets the last batch when the group has stopped, before the group starts there


def can_receive_final_batch(node: str, group: Group, view: ClusterView) -> bool:
    """Tell whether the node has an asynchronous replica to which a live writer can still send the last batch."""
    record, assignment = group.record.directories, group.assignment
    primary_replica, primary_node = group.copied.get(record.writer), view.nodes.get(record.writer)
    if primary_replica is None or primary_node is None or assignment.node != record.writer or node in record.members:
        return False
    is_alive = (
        not condition_of(primary_node, view).is_lost
        and primary_node.seen.released.get(group.name, 0) < assignment.epoch
    )
    return is_alive and primary_replica.is_writing and node in primary_replica.remote_followers


def explain_incomplete(node: str, group: Group, view: ClusterView) -> str:
    """Return why the replica on this node may lack an acknowledged write, or "" if it has all of them."""
    record = group.record.directories
    if not group.has_directories:
        return ""
    if not record.members:
        initial = _form_initial_set(group, view)
        return initial if isinstance(initial, str) else ""
    if is_modified(node, group) and not record.is_chosen(node):
        return "its replica of the directories was modified while hasys did not protect it"
    names = " and ".join(sorted(record.members))
    if node not in record.members:
        detail = (
            "; its own is a mixture of old and new files until it has caught up" if is_inconsistent(node, group) else ""
        )
        return f"only the copy of its directories on {names} has everything{detail}"
    if record.permitted == node:
        return ""
    incarnation = current_incarnations(group, view).get(node)
    if incarnation is None:
        return "nothing is known yet of its copy of the directories"
    if not incarnation:
        return "its copy of the directories cannot be used"
    if incarnation != record.members[node]:
        return "its copy of the directories may lack what was not synced when it went down"
    return ""


def is_inconsistent(node: str, group: Group) -> bool:
    """Did a join begin there that has not ended? Then its files never stood beside each other like this."""
    replica = group.copied.get(node)
    return node not in group.record.directories.members and bool(replica and replica.notes and replica.notes.joining)


def await_first_reports(builder: DecisionBuilder, name: str) -> str:
    """A new group waits a moment for the word of its nodes, and nobody is alarmed; empty: it does not."""
    group = builder.groups[name]
    if (
        not group.has_directories
        or group.record.directories.members
        or group.assignment.node
        or group.assignment.latest_node
    ):
        return ""
    if group.phase is Phase.BLOCKED:
        return ""  # its time is over, and that was told
    initial = _form_initial_set(group, builder.view)
    return (
        ""
        if not isinstance(initial, str)
        or builder.check_deadline(builder.wait_start(group.seen.phase_since) + REPORT_GRACE_SECONDS)
        else initial
    )


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Form the set when there is none, and let a rebooted copy in when no whole one is heard."""
    group = builder.groups[name]
    if not group.has_directories or group.deleting:
        return
    if group.record.directories.members:
        if not _adopt_metadata(builder, group):
            _permit_rebooted(builder, group)
        return
    initial = _form_initial_set(group, builder.view)
    if isinstance(initial, CopySet):
        initial = replace(initial, generation=max(initial.generation, group.record.directories.generation + 1))
        builder.set_group(name, replace(group.record, directories=initial))


def _adopt_metadata(builder: DecisionBuilder, group: Group) -> bool:
    """Who went on alone may have died before it could report: then its notes are newer than the record."""
    record = group.record.directories
    if builder.view.two_node_takeover:
        return _adopt_two_node_metadata(builder, group)
    metadata = [replica.notes for replica in group.copied.values() if replica.notes is not None]
    if builder.view.met_later_site:  # What that site recorded has a higher generation, and was given up.
        metadata = [
            entry for entry in metadata if entry.copies.generation < record.generation + SITE_GENERATION_STEP // 2
        ]
    try:
        newer = merge_offline_changes(record, metadata)
    except Refused:
        return False  # two histories met: status says who has which copy, and an operator chooses
    if newer is not record:
        builder.set_group(group.name, replace(group.record, directories=newer))
    return newer is not record


def _adopt_two_node_metadata(builder: DecisionBuilder, group: Group) -> bool:
    """Two nodes of which each may have gone on without the other. While one of them writes, its own word counts; then
    that of both. True: it was heard, or is waited for."""
    view, record, incarnations = builder.view, group.record.directories, current_incarnations(group, builder.view)
    if group.seen.claims or any(group.copied[node].is_writing for node in incarnations):
        return True
    if any(candidate.node not in incarnations for candidate in group.candidates):
        return False
    if not builder.check_deadline(max(discovery_deadline(view), view.leader_since + REPORT_DELAY_SECONDS)):
        return True
    newer = resolve_divergence(
        record, [replica.notes for replica in group.copied.values() if replica.notes is not None]
    )
    if newer is not record:
        builder.set_group(group.name, replace(group.record, directories=newer))
    return newer is not record


def _form_initial_set(group: Group, view: ClusterView) -> CopySet | str:
    """The set by the word of all nodes, or why there is none yet."""
    nodes = [
        candidate.node
        for candidate in sorted(group.candidates, key=lambda candidate: (-candidate.priority, candidate.node))
    ]
    missing = [node for node in nodes if node not in group.copied or not group.copied[node].incarnation]
    if awaited := [node for node in missing if not _was_never_primary(node, group, view)]:
        return f"which copy of its directories counts is not known before {' and '.join(awaited)} can say what is there"
    nodes = [node for node in nodes if node not in missing]
    metadata = {node: group.copied[node].notes for node in nodes}
    with_files = [node for node in nodes if group.copied[node].has_files]
    first = group.first_copy or (with_files[0] if len(with_files) == 1 else "" if with_files else nodes[0])
    if any(metadata.values()):
        first = group.first_copy  # Among existing replicas, only the user's own choice may override their notes.
    elif not first:
        return f"{' and '.join(with_files)} have files there: say whose count, as in spec.firstCopy: {with_files[0]}"
    try:
        return initial_set(metadata, first)
    except Refused as e:
        return str(e)


def _was_never_primary(node: str, group: Group, view: ClusterView) -> bool:
    """Is it at another site, and does nobody at home know that the group ran there?"""
    candidate, info = group.candidate(node), view.nodes.get(node)
    if info is None or info.site == view.primary_site or (candidate is not None and candidate.takeover):
        return False
    primary_site_nodes = {name for name, member in view.nodes.items() if member.site == view.primary_site}
    reports = [replica.notes for name, replica in group.copied.items() if name in primary_site_nodes]
    return bool(reports) and all(metadata is None or metadata.copies.writer != node for metadata in reports)


def _permit_rebooted(builder: DecisionBuilder, group: Group) -> None:
    record, view = group.record.directories, builder.view
    incarnations = current_incarnations(group, view)
    if record.permitted and incarnations.get(record.permitted):
        return
    if in_sync := record.in_sync_nodes(incarnations):
        _permit_last_primary(builder, group, in_sync, incarnations)
        return
    # Others have to wait until the last writer gives the set back. A modified one does so once the group moves.
    steps_down = record.writer in incarnations and is_modified(record.writer, group)
    allowed = {record.writer} if record.kept and not steps_down else record.members.keys()
    usable = [node for node in record.members if incarnations.get(node) and node in allowed]
    unreported = [view.nodes[node] for node in record.members if node not in incarnations and node in view.nodes]
    if not usable:
        return
    for node in unreported:
        if is_in_contact(node, view):  # It has just booted. Going on without it would report a loss that is none.
            deadline = view.leader_since + max(REPORT_GRACE_SECONDS, view.timing.failover_bound)
        else:
            deadline = max(timeout_start(node, view), view.leader_since) + view.timing.failover_bound
        if not builder.check_deadline(deadline):
            return
    last, doubtful = group.assignment.latest_node, {node for node in usable if _is_doubtful(node, group)}
    chosen = min(usable, key=lambda node: (node in doubtful, node != last, -_priority(group, node), node))
    updated = record.permit_primary(chosen, incarnations)
    # A doubtful replica starts a new line, so that the others quarantine whatever differs from it.
    builder.set_group(
        group.name, replace(group.record, directories=replace(updated, lossy=updated.lossy or chosen in doubtful))
    )
    if updated.lossy:
        names = " and ".join(sorted(node.name for node in unreported))
        cause = f"{names} is silent, and the copy of its directories here may lack what was not synced"
        builder.add_group_event(group.name, "CommitsGivenUp", node=chosen, cause=cause)


def _permit_last_primary(
    builder: DecisionBuilder, group: Group, in_sync: frozenset[str], incarnations: Mapping[str, str]
) -> None:
    """Let the last writer start after a planned shutdown of its site.

    The orderly stop sent the last batch to another site, so after the reboot only that site has a complete replica, and
    the group never goes there by itself. The writer has everything that was synced, as it would without that site. It
    starts a new timeline, so that the others quarantine whatever differs.
    """
    record, view = group.record.directories, builder.view
    primary = record.writer
    if group.assignment.node or not incarnations.get(primary) or is_manual(primary, group, view):
        return
    if primary not in record.members or _is_same_boot(record.members[primary], incarnations[primary]):
        return  # Without a reboot, a new incarnation means a disk error.
    metadata = group.copied[primary].notes
    if metadata is None or metadata.joining or (metadata.line, metadata.copies.begun) != (record.line, record.begun):
        return  # The disk was replaced or restored.
    if any(metadata.copies.members.get(node) != record.members[node] for node in in_sync):
        return  # The replica is from before the last batch.
    others = [view.nodes.get(node) for node in record.members if node in in_sync or node not in incarnations]
    if all(
        node is not None and node.site != view.primary_site and is_manual(node.name, group, view) for node in others
    ):
        updated = replace(record.permit_primary(primary, incarnations), lossy=True)
        builder.set_group(group.name, replace(group.record, directories=updated))


def _is_doubtful(node: str, group: Group) -> bool:
    """Return whether the replica has given up its line, because it cannot rule out changes by other programs."""
    metadata = group.copied[node].notes
    return metadata is not None and bool(metadata.copies.line) and not metadata.line


def _priority(group: Group, node: str) -> int:
    candidate = group.candidate(node)
    return candidate.priority if candidate is not None else -1
