"""Decide which nodes may start a group with replicated directories, based on the reports of their replicas.

An in-sync replica is preferred over one whose node has rebooted, because the latter may have lost writes that were not
flushed to disk. A rebooted replica is permitted only after no in-sync replica has been reachable for one failover
bound, since the last primary could continue alone and drop replicas for that long.
"""

import math
from collections.abc import Mapping
from dataclasses import replace
from itertools import permutations

from hasys.model.cluster_view import ClusterView, DirectoryReplica, Group, Node
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.in_sync_set import (
    SITE_GENERATION_STEP,
    CopySet,
    ReplicaMetadata,
    initial_set,
    merge_offline_changes,
    resolve_divergence,
)
from hasys.model.placement_records import Phase
from hasys.model.progress_counters import describe_revert, find_reverted
from hasys.placement.decision_builder import DecisionBuilder
from hasys.placement.node_conditions import (
    condition_of,
    discovery_deadline,
    has_recent_contact,
    is_manual_only_target,
    node_timeout_start_time,
)
from hasys.placement.unseen_writes import explain_unseen_writes

REPORT_GRACE_SECONDS = 10.0
"""The time that a node has to report its replica, for a new group or after the whole cluster has started."""
REPORT_DELAY_SECONDS = 3.0
"""The time within which a node reports the status of its replica once it has learned of a leader."""
FINAL_WRITES_SECONDS = 90.0
"""How much later than the majority a former Active may boot after a shutdown of all nodes, and still be used."""


def current_incarnations(group: Group, view: ClusterView) -> Mapping[str, str]:
    """Return the incarnation of each reachable directory replica, with "" for a replica that cannot be used.

    An incarnation identifies a period in which the replica cannot have lost unsynced writes. A reboot ends it, for
    example.
    """
    incarnations = {}
    for name, replica in group.directory_replicas.items():
        node = view.nodes.get(name)
        if (
            node is not None
            and has_recent_contact(node, view)
            and (not replica.incarnation or _is_same_boot(replica.incarnation, node.seen.boot_id))
        ):
            incarnations[name] = "" if is_externally_modified(name, group) else replica.incarnation
    return incarnations


def is_externally_modified(node: str, group: Group) -> bool:
    """Return whether another program changed this node's replica, and it has not rejoined the in-sync set since."""
    replica = group.directory_replicas.get(node)
    if replica is None or replica.metadata is None:
        return False
    return replica.metadata.modified and group.record.directories.members.get(node) != replica.incarnation


def list_diverged_nodes(group: Group, view: ClusterView) -> list[str]:
    """Return the nodes that have each written without the other, unless one is lost. A start gives up one's writes."""
    replicas = {
        node: replica.metadata
        for node, replica in group.directory_replicas.items()
        if replica.metadata is not None and node in view.nodes and not condition_of(view.nodes[node], view).is_lost
    }
    return sorted(
        node
        for node, other in permutations(replicas, 2)
        if replicas[node].has_continued_without(node, other) and replicas[other].has_continued_without(other, node)
    )


def _is_same_boot(incarnation: str, boot_id: str) -> bool:
    """Return whether an incarnation belongs to a boot. Both identifiers begin with the kernel's boot ID.

    A report from an earlier boot is meaningless until the node's agent has checked the replica again.
    """
    return incarnation.partition(".")[0] == boot_id.partition(".")[0]


def find_obstacle(node: str, group: Group, view: ClusterView) -> str:
    """Return why a planned move could not start the group from the replica on this node, or "" if it could."""
    if _may_lack_new_data(node, group, view) or not can_receive_final_batch(node, group, view):
        return explain_missing_writes(node, group, view)
    if node in group.directory_replicas[group.record.directories.writer].lagging:
        return msg(
            "placement.directory_replica_lagging", "its directory replica lags too far behind for a planned move"
        )
    return ""  # It receives the final batch after the group stops and before it starts there.


def _may_lack_new_data(node: str, group: Group, view: ClusterView) -> bool:
    """Return whether an unfinished change adds directories for which the in-sync set may not account yet."""
    return (
        group.name in view.changing_groups
        and group.new_data_node not in ("", node)
        and group.new_data_node == group.assignment.current_or_last_node  # Otherwise the loss was accepted.
        and not group.record.directories.is_forced_by_user(node)
    )


def can_receive_final_batch(node: str, group: Group, view: ClusterView) -> bool:
    """Return whether the node has an asynchronous replica to which a live primary can still send the final batch."""
    record, assignment = group.record.directories, group.assignment
    primary_replica, primary_node = group.directory_replicas.get(record.writer), view.nodes.get(record.writer)
    if primary_replica is None or primary_node is None or assignment.node != record.writer or node in record.members:
        return False
    is_alive = (
        not condition_of(primary_node, view).is_lost
        and primary_node.seen.released.get(group.name, 0) < assignment.epoch
    )
    return is_alive and primary_replica.is_writing and node in primary_replica.remote_followers


def explain_missing_writes(node: str, group: Group, view: ClusterView) -> str:
    """Return why the replica on this node may lack an acknowledged write, or "" if it has all of them."""
    record = group.record.directories
    if not group.has_directories:
        return ""
    if _may_lack_new_data(node, group, view):
        return msg(
            "placement.change_unfinished",
            "it may lack the data that an unfinished change adds; if that was interrupted, run "
            "'hasys protect --group {group}'",
            group=group.name,
        )
    if not record.members:
        initial = _form_initial_set(group, view)
        return initial if isinstance(initial, str) else ""
    if is_externally_modified(node, group) and not record.is_forced_by_user(node):
        return msg(
            "placement.directory_replica_modified",
            "its directory replica was modified while hasys was not protecting it",
        )
    names = ", ".join(sorted(record.members))
    if node not in record.members:
        detail = (
            (
                "; "
                + msg(
                    "placement.directory_replica_inconsistent", "its own replica is inconsistent until the resync ends"
                )
            )
            if is_inconsistent(node, group)
            else ""
        )
        return msg("placement.directories_in_sync_only_on", t"the directories are in sync only on {names}") + detail
    if record.kept and (reason := explain_unseen_writes(record.writer, node, view)):
        return reason
    if record.permitted == node:
        return ""
    incarnation = current_incarnations(group, view).get(node)
    if incarnation is None:
        return msg("placement.directory_replica_unreported", "its directory replica has not been reported yet")
    if not incarnation:
        return msg("placement.directory_replica_unusable", "its directory replica is unusable")
    reverted = _find_reverted_members(group, current_incarnations(group, view))
    if incarnation != record.members[node] and node in reverted:
        return describe_revert(node, reverted[node])
    if incarnation != record.members[node] and view.now < _final_writes_deadline(group, view):
        return msg(
            "placement.final_writes_awaited",
            "waiting up to {seconds:g} s for {node}, whose programs may have saved their state at the shutdown",
            seconds=FINAL_WRITES_SECONDS,
            node=record.writer,
        )
    if incarnation != record.members[node]:
        return msg(
            "placement.directory_replica_unsynced",
            "its directory replica may have lost unsynced writes when the node went down",
        )
    return ""


def has_diverged(node: str, group: Group) -> bool:
    """Return whether this node of a pair has been the primary without the one that the store records."""
    replica, primary = group.directory_replicas.get(node), group.record.directories.writer
    return bool(replica and replica.metadata and replica.metadata.has_continued_without(node, primary))


def is_inconsistent(node: str, group: Group) -> bool:
    """Return whether a resync began on this node and has not finished, which leaves a mix of old and new files."""
    replica = group.directory_replicas.get(node)
    return node not in group.record.directories.members and bool(
        replica and replica.metadata and replica.metadata.joining
    )


def explain_awaiting_first_reports(builder: DecisionBuilder, name: str) -> str:
    """Return why a new group is still waiting for its nodes to report their replicas, or "" if it is not.

    The wait is short and raises no alert.
    """
    group = builder.groups[name]
    if (
        not group.has_directories
        or group.record.directories.members
        or group.assignment.node
        or group.assignment.current_or_last_node
    ):
        return ""
    if group.phase is Phase.BLOCKED:
        return ""  # The wait has timed out and was reported.
    initial = _form_initial_set(group, builder.view)
    return (
        ""
        if not isinstance(initial, str)
        or builder.check_deadline_or_schedule(builder.wait_start_time(group.seen.phase_since) + REPORT_GRACE_SECONDS)
        else initial
    )


def reconcile(builder: DecisionBuilder, name: str) -> None:
    """Form the in-sync set if there is none, and permit a rebooted replica if no in-sync one is reachable."""
    group = builder.groups[name]
    if not group.has_directories or group.deleting:
        return
    if group.record.directories.members and not _has_only_new_directories(group):
        if _adopt_newer_replica_metadata(builder, group):
            return
        if _should_use_final_writes(group, builder.view):
            record = group.record.directories
            alone = replace(record, members={record.writer: record.members[record.writer]})
            permitted = alone.permit_out_of_sync_primary(record.writer, {})
            builder.set_group_record(name, replace(group.record, directories=permitted))
        else:
            _permit_best_rebooted_replica(builder, group)
        return
    initial = _form_initial_set(group, builder.view)
    if isinstance(initial, CopySet):
        initial = replace(initial, generation=max(initial.generation, group.record.directories.generation + 1))
        builder.set_group_record(name, replace(group.record, directories=initial))


def _should_use_final_writes(group: Group, view: ClusterView) -> bool:
    """Return whether the last primary has saved state that the other members lack, and none of them has run the group.

    See docs/development/architecture/fencing.md.
    """
    record, incarnations = group.record.directories, current_incarnations(group, view)
    primary = record.writer
    if len(record.members) < 2 or primary not in record.members or record.permitted not in ("", primary):
        return False
    if group.assignment.node not in ("", primary) or group.seen.override_epochs:
        return False
    if not incarnations.get(primary) or not record.members.keys() <= incarnations.keys():
        return False
    metadata = {node: replica.metadata or ReplicaMetadata() for node, replica in group.directory_replicas.items()}
    has_later_primary = any(each.copies.begun > record.begun for each in metadata.values())
    return metadata[primary].has_final_writes(record) and not has_later_primary


def _has_only_new_directories(group: Group) -> bool:
    """Return whether all directories of a stopped group were replaced, so that no replica of its record exists."""
    record = group.record.directories
    # A firstCopy that names another node is probably left over from when the group was created.
    if not (group.assignment.stopped and record.writer and group.first_copy == group.assignment.current_or_last_node):
        return False
    reports = {node: group.directory_replicas.get(node) for node in (*group.nodes_by_priority, *record.members)}
    return all(
        report is not None and report.metadata is None and report.incarnation not in ("", record.members.get(node))
        for node, report in reports.items()
    )


def _adopt_newer_replica_metadata(builder: DecisionBuilder, group: Group) -> bool:
    """Update the stored set of in-sync replicas if the replicas' own metadata is newer.

    Return whether to skip further decisions in this pass.

    A primary that continued alone may have failed before it could report. Its metadata is then newer than the record.
    """
    record = group.record.directories
    if builder.view.two_node_takeover:
        return _adopt_two_node_metadata(builder, group)
    metadata = [replica.metadata for replica in group.directory_replicas.values() if replica.metadata is not None]
    metadata = [entry for entry in metadata if not _is_given_up(entry, record)]
    if builder.view.met_later_site:  # That site's records have higher generations, but were given up.
        metadata = [
            entry for entry in metadata if entry.copies.generation < record.generation + SITE_GENERATION_STEP // 2
        ]
    try:
        newer = merge_offline_changes(record, metadata)
    except Refused:
        return False  # The replicas have diverged. The status shows them, and an operator chooses.
    if newer is not record:
        builder.set_group_record(group.name, replace(group.record, directories=newer))
    return newer is not record


def _is_given_up(metadata: ReplicaMetadata, record: CopySet) -> bool:
    """Return whether a replica's set is that of another primary, without which the recorded one has continued."""
    if metadata.copies.writer == record.writer or metadata.copies.line == record.line:
        return False
    if 0 < metadata.since <= record.generation:
        return metadata.newest_in_sync_set(record) is record
    # The store of another cluster generation decided it. A larger lead means a site takeover, not an earlier survivor.
    is_same_site = metadata.copies.generation < record.generation + SITE_GENERATION_STEP // 2
    return is_same_site and metadata.copies.writer not in record.members


def _adopt_two_node_metadata(builder: DecisionBuilder, group: Group) -> bool:
    """Update the stored set of in-sync replicas when each of two nodes may have continued without the other.

    While one node is the primary, its own reports prevail. Otherwise the metadata of both nodes is compared. Return
    True if the record was updated or a report is still awaited.
    """
    view, record, incarnations = builder.view, group.record.directories, current_incarnations(group, builder.view)
    if group.seen.override_epochs or any(group.directory_replicas[node].is_writing for node in incarnations):
        return True
    if any(candidate.node not in incarnations for candidate in group.candidates):
        return False
    if not builder.check_deadline_or_schedule(max(discovery_deadline(view), view.leader_since + REPORT_DELAY_SECONDS)):
        return True
    newer = resolve_divergence(
        record, [replica.metadata for replica in group.directory_replicas.values() if replica.metadata is not None]
    )
    if newer is not record:
        builder.set_group_record(group.name, replace(group.record, directories=newer))
    return newer is not record


def may_peer_have_diverged(node: str, group: Group, view: ClusterView) -> bool:
    """Return whether the other of two nodes may have writes that the stored in-sync set does not account for.

    A report from before that node's last boot proves nothing, however long ago the nodes reconnected.
    """
    record = group.record.directories
    peers = {name: replica for name, replica in group.directory_replicas.items() if name != node and name in view.nodes}
    reported = current_incarnations(group, view)
    if any(
        name not in reported and group.find_candidate(name) and has_recent_contact(view.nodes[name], view)
        for name in peers
    ):
        return True
    metadata = [replica.metadata for replica in peers.values() if replica.metadata is not None]
    return resolve_divergence(record, metadata) is not record


def _form_initial_set(group: Group, view: ClusterView) -> CopySet | str:
    """Return the in-sync set formed from the reports of all nodes, or the reason why it cannot be formed yet."""
    nodes = group.nodes_by_priority
    missing = [
        node for node in nodes if node not in group.directory_replicas or not group.directory_replicas[node].incarnation
    ]
    awaited = [node for node in missing if not _was_never_primary(node, group, view)]
    if awaited and _may_begin_without(awaited, group, view):
        if not group.first_copy and not any(group.directory_replicas[n].has_files for n in nodes if n not in missing):
            return msg(
                "placement.directory_may_be_on_absent_node",
                "the directories are empty, and their files may be on {names}; to start without them, set "
                "spec.initialPrimary: {node}",
                names=", ".join(awaited),
                node=next(node for node in nodes if node not in missing),
            )
    elif awaited:
        return msg(
            "placement.directory_reports_awaited",
            "cannot choose the initial directory replica: waiting for a report from {names}",
            names=", ".join(awaited),
        )
    nodes = [node for node in nodes if node not in missing]
    metadata = {node: group.directory_replicas[node].metadata for node in nodes}
    with_files = [node for node in nodes if group.directory_replicas[node].has_files]
    first = group.first_copy or (with_files[0] if len(with_files) == 1 else "" if with_files else nodes[0])
    if any(metadata.values()):
        first = group.first_copy  # Among existing replicas, only the user's choice may override their metadata.
    elif not first:
        return msg(
            "placement.directory_files_on_several_nodes",
            "several nodes have files in the directories ({names}); choose which to keep, for example with "
            "spec.initialPrimary: {node}",
            names=", ".join(with_files),
            node=with_files[0],
        )
    try:
        return initial_set(metadata, first)
    except Refused as e:
        return str(e)


def _may_begin_without(absent: list[str], group: Group, view: ClusterView) -> bool:
    """Return whether the directories are new, and the absent nodes are off. Those quarantine their files later."""
    reports = [group.directory_replicas.get(node) for node in group.nodes_by_priority if node not in absent]
    return (
        (view.is_only_voter or bool(group.first_copy))
        and all(node in view.nodes and view.nodes[node].record.fence_confirmed for node in absent)
        and {group.first_copy, group.assignment.current_or_last_node}.isdisjoint(absent)
        and any(report and report.incarnation for report in reports)
        and not any(report and report.metadata and report.metadata.copies.generation for report in reports)
    )


def _was_never_primary(node: str, group: Group, view: ClusterView) -> bool:
    """Return whether the node is at another site, and no replica at the primary site names it as the primary."""
    candidate, info = group.find_candidate(node), view.nodes.get(node)
    if info is None or info.site == view.primary_site or (candidate is not None and candidate.takeover):
        return False
    primary_site_nodes = {name for name, member in view.nodes.items() if member.site == view.primary_site}
    reports = [replica.metadata for name, replica in group.directory_replicas.items() if name in primary_site_nodes]
    return bool(reports) and all(metadata is None or metadata.copies.writer != node for metadata in reports)


def _report_deadline(node: Node, view: ClusterView) -> float:
    """Return the time until which the choice of a rebooted replica waits for this node's report."""
    if has_recent_contact(node, view):  # It has just booted. Continuing without it would report a false loss.
        return view.leader_since + max(REPORT_GRACE_SECONDS, view.timing.failover_bound)
    return max(node_timeout_start_time(node, view), view.leader_since) + view.timing.failover_bound


def _may_primary_have_final_writes(group: Group, view: ClusterView) -> bool:
    """Return whether the primary has not reported since a member of the set was shut down without a majority."""
    record, incarnations = group.record.directories, current_incarnations(group, view)
    if record.writer in incarnations or record.writer not in view.nodes or group.assignment.stopped:
        return False
    boots = ((record.members.get(node, ""), group.directory_replicas[node].shutdown_boot_id) for node in incarnations)
    return any(boot_id and _is_same_boot(incarnation, boot_id) for incarnation, boot_id in boots)


def _final_writes_deadline(group: Group, view: ClusterView) -> float:
    """Return the time until which a rebooted replica waits for the state that the primary may have saved alone."""
    primary = view.nodes.get(group.record.directories.writer)
    if primary is None or primary.record.fence_confirmed or not _may_primary_have_final_writes(group, view):
        return -math.inf
    return view.leader_since + FINAL_WRITES_SECONDS + (REPORT_GRACE_SECONDS if has_recent_contact(primary, view) else 0)


def is_choice_pending(node: str, incarnation: str, group: Group, view: ClusterView) -> bool:
    """Return whether this node's rebooted replica cannot start yet, but the leader may be about to permit it."""
    record = group.record.directories
    if node not in record.members or record.permitted or record.can_serve(node, incarnation):
        return False
    if record.in_sync_nodes(current_incarnations(group, view)):
        return node == record.writer and _should_use_final_writes(group, view)
    # The margin lets the decision that is due at the deadline reach the store.
    members = (view.nodes[name] for name in record.members if name in view.nodes)
    deadlines = _final_writes_deadline(group, view), *(_report_deadline(member, view) for member in members)
    return view.now < max(deadlines) + REPORT_DELAY_SECONDS


def _permit_best_rebooted_replica(builder: DecisionBuilder, group: Group) -> None:
    """Permit the best rebooted replica to start once the unreachable members of the set have timed out."""
    record, view = group.record.directories, builder.view
    incarnations = current_incarnations(group, view)
    if record.permitted and incarnations.get(record.permitted):
        return
    if in_sync := record.in_sync_nodes(incarnations):
        _permit_last_primary(builder, group, in_sync, incarnations)
        return
    # Other replicas must wait until the last primary gives the set back. A primary whose replica was modified or
    # reverted does so when the group moves.
    outdated = _find_outdated_members(group, incarnations)
    steps_down = record.writer in incarnations and is_externally_modified(record.writer, group)
    is_kept = record.kept and not steps_down and record.writer not in outdated
    allowed = {record.writer} if is_kept else record.members.keys() - outdated
    usable = [
        node for node in record.members if incarnations.get(node) and node in allowed and not _is_blank(node, group)
    ]
    unreported = [view.nodes[node] for node in record.members if node not in incarnations and node in view.nodes]
    if not usable or not builder.check_deadline_or_schedule(_final_writes_deadline(group, view)):
        return
    for node in unreported:
        if not builder.check_deadline_or_schedule(_report_deadline(node, view)):
            return
    last, doubtful = (
        group.assignment.current_or_last_node,
        {node for node in usable if _has_abandoned_timeline(node, group)},
    )
    chosen = min(usable, key=lambda node: (node in doubtful, node != last, -_priority(group, node), node))
    updated = record.permit_out_of_sync_primary(chosen, incarnations)
    # A doubtful replica starts a new timeline, so that the others quarantine whatever differs from it.
    builder.set_group_record(
        group.name, replace(group.record, directories=replace(updated, lossy=updated.lossy or chosen in doubtful))
    )
    if updated.lossy:
        names = ", ".join(sorted(node.name for node in unreported))
        cause = msg(
            "placement.directory_replica_started_lossy",
            t"no contact with {names}, and the local directory replica may have lost unsynced writes",
        )
        if _may_primary_have_final_writes(group, view):
            cause = msg(
                "placement.final_writes_given_up",
                "no contact with {node}, whose programs may have saved their state at the shutdown; when it returns, "
                "'hasys data quarantine list' there shows that state, and 'hasys data restore {group} --quarantine "
                "ID' puts it back",
                node=record.writer,
                group=group.name,
            )
        builder.add_group_event(group.name, "CommitsGivenUp", node=chosen, cause=cause)


def _find_reverted_members(group: Group, incarnations: Mapping[str, str]) -> dict[str, str]:
    """Map each member that is proven to be reverted to a newer replica, which need not be usable or a member.

    A replica that has served without the newer one since has writes of its own. A user chooses when the two meet.
    """
    record, replicas = group.record.directories, group.directory_replicas
    reverted = find_reverted({node: replicas[node].counts for node in incarnations})
    return {
        node: newer
        for node, newer in reverted.items()
        if node in record.members
        and newer in (replicas[node].metadata or ReplicaMetadata(copies=record)).copies.members
    }


def _find_outdated_members(group: Group, incarnations: Mapping[str, str]) -> set[str]:
    """Return the rebooted members of the in-sync set whose disks may have been reverted, which the record cannot show.

    Two members that share no progress counter are compared by their checkpoints. If one has merely lost power during a
    checkpoint, the other has every synced write too. A snapshot from a resync may have neither, and sorts first.
    """
    reverted = _find_reverted_members(group, incarnations)
    checkpoints = {
        node: checkpoint
        for node in group.record.directories.members.keys() - reverted
        if incarnations.get(node) and (checkpoint := _get_checkpoint(group.directory_replicas[node]))
    }
    return {*reverted, *(node for node, checkpoint in checkpoints.items() if checkpoint < max(checkpoints.values()))}


def _get_checkpoint(replica: DirectoryReplica) -> str:
    return "0" if replica.metadata is not None and replica.metadata.joining else replica.checkpoint


def _permit_last_primary(
    builder: DecisionBuilder, group: Group, in_sync: frozenset[str], incarnations: Mapping[str, str]
) -> None:
    """Permit the last primary to start after a planned shutdown of its site.

    The graceful stop sent the final batch to another site, so after the reboot only that site has a complete replica,
    and the group never moves there automatically. The primary has everything that was flushed to disk, as it would
    without that site. It starts a new timeline, so that the others quarantine whatever differs.
    """
    record, view = group.record.directories, builder.view
    primary = record.writer
    if group.assignment.node or not incarnations.get(primary) or is_manual_only_target(primary, group, view):
        return
    if primary not in record.members or _is_same_boot(record.members[primary], incarnations[primary]):
        return  # Without a reboot, a new incarnation means a disk error.
    metadata = group.directory_replicas[primary].metadata
    if metadata is None or metadata.joining:
        return
    # A replica that merely cannot rule out other changes, as after a check of its disk, has left its timeline.
    if (metadata.line or metadata.copies.line, metadata.copies.begun) != (record.line, record.begun):
        return  # The disk was replaced or restored.
    if any(metadata.copies.members.get(node) != record.members[node] for node in in_sync):
        return  # The replica predates the final batch.
    others = [view.nodes.get(node) for node in record.members if node in in_sync or node not in incarnations]
    if all(
        node is not None and node.site != view.primary_site and is_manual_only_target(node.name, group, view)
        for node in others
    ):
        updated = replace(record.permit_out_of_sync_primary(primary, incarnations), lossy=True)
        builder.set_group_record(group.name, replace(group.record, directories=updated))


def _is_blank(node: str, group: Group) -> bool:
    """Return whether a member of the in-sync set has lost its replica, as after a reinstallation of its machine."""
    replicas = group.directory_replicas
    has_served = bool(group.record.directories.members[node])
    return has_served and replicas[node].metadata is None and any(replica.metadata for replica in replicas.values())


def _has_abandoned_timeline(node: str, group: Group) -> bool:
    """Return whether the replica has abandoned its timeline because it cannot rule out changes by other programs."""
    metadata = group.directory_replicas[node].metadata
    return metadata is not None and bool(metadata.copies.line) and not metadata.line


def _priority(group: Group, node: str) -> int:
    candidate = group.find_candidate(node)
    return candidate.priority if candidate is not None else -1
