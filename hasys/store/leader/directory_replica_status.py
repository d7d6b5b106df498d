"""Build the user-facing status of the replicas of a replicated directory.

The status combines what each node reports about its own replica with what the primary reports about all replicas.
"""

import math
from collections.abc import Collection, Iterator

from google.protobuf.timestamp_pb2 import Timestamp

from hasys.api.schema import protobuf_time_conversion
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.replica_progress import describe_replica_progress
from hasys.model.cluster_view import ClusterView
from hasys.model.coded_messages import concat, encode_codes, join_texts, msg
from hasys.model.in_sync_set import RESYNCING
from hasys.model.replica_rebuild import with_rebuild_advice
from hasys.model.timing import format_seconds
from hasys.placement.node_conditions import condition_of
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb

MINUTE = 60
AGE_STEPS = ((60 * MINUTE, 10 * MINUTE), (10 * MINUTE, MINUTE), (0, 10))
"""Pairs of (minimum age, step) in seconds. Ages are rounded down to the step, because watchers receive every change."""
MAX_HEALTHY_AGE_SECONDS = 10 * MINUTE
"""Age of a remote replica's last consistent state from which the status mentions the lag."""
_NODE_LOST = msg("replica_status.node_lost", "its node is lost")
NOT_YET_REPLICATED = msg("replica_status.awaiting_restart", "replication starts when the group is restarted")


def is_awaiting_restart(group: pb.Group, directory: pb.ReplicatedDirectory) -> bool:
    """Return whether the directory was added to a running group, which replicates it only from its next start."""
    return bool(group.status.directories.members) and not directory.status.copies


def replica_views(
    group: pb.Group,
    directory: pb.ReplicatedDirectory,
    view: ClusterView | None,
    now: Timestamp | None = None,
    *,
    lost: Collection[str] = (),
) -> Iterator[api.CopyView]:
    """Yield the replica status for each node of the group. ``lost`` names the lost nodes if there is no ``view``."""
    now = now or protobuf_time_conversion.now()
    record, reports = group.status.directories, directory.status.copies
    primary = reports.get(record.writer)
    secondaries = primary.directory.others if primary is not None and primary.state == "Writing" else {}
    nodes = sorted(candidate.name for candidate in group.spec.nodes)
    if is_awaiting_restart(group, directory):
        yield from (
            api.CopyView(node=node, state="Unknown", why=NOT_YET_REPLICATED, codes=encode_codes(NOT_YET_REPLICATED))
            for node in nodes
        )
        return
    is_serving = primary is not None and primary.state == "Writing" and not _is_lost(record.writer, view)
    for node in nodes:
        report, progress = reports.get(node), secondaries.get(node)
        is_lost = node in lost or _is_lost(node, view)
        modified = report is not None and report.directory.notes.modified
        replica, why = api.CopyView(node=node), ""
        if node == record.writer and is_serving:
            replica.state = "Writing"
        elif node in record.members and is_lost:
            # An idle primary drops a lost replica only at its next write. Without a primary, the state has to show
            # which node to power on.
            replica.state, why = "Unknown" if is_serving else "InStep", _NODE_LOST
        elif node in record.members and (report is None or not _is_unusable(report, record.members[node])):
            replica.state = "InStep"
        elif progress is not None and progress.far and progress.HasField("until") and not modified:
            replica.state, why = "Following", _NODE_LOST if is_lost else get_prose(progress, "why")
            _add_age(replica, progress, now)
        elif is_lost or report is None:
            replica.state, why = "Behind" if record.members else "Unknown", _NODE_LOST if is_lost else ""
        elif report.state == "Broken" or (modified and not report.directory.notes.joining):
            replica.state, why = "Broken", get_prose(report, "message")
            if primary is not None and primary.state == "Writing" and not report.directory.path_missing:
                why = with_rebuild_advice(why, group.metadata.name, node)
        elif not record.members:
            replica.state = "Unknown"
        elif progress is not None and progress.joining:
            replica.state = "Joining"
        else:  # The replica knows better than the primary what delays its resync.
            replica.state, why = "Behind", get_prose(report, "message")
        if progress is not None and node != record.writer:
            healthy = replica.state in ("InStep", "Following")
            why = why or ("" if healthy else get_prose(progress, "why")) or _owner_mismatch(primary, report)
            _add_resync_progress(replica, progress, primary.directory.listed if primary is not None else 0)
        replica.why, replica.codes = why, encode_codes(why)
        yield replica


def _is_lost(node: str, view: ClusterView | None) -> bool:
    return view is not None and node in view.nodes and condition_of(view.nodes[node], view).is_lost


def omit_lost_replicas(
    replicas: list[api.CopyView], view: ClusterView | None, lost: Collection[str]
) -> list[api.CopyView]:
    """Leave out the replicas of which a summary would only repeat that their node is lost.

    A remote replica has an age to add. Without a primary, the summary has to show which node to power on, but only a
    leader's record tells which replicas are in sync.
    """
    if view is not None and not any(replica.state == "Writing" for replica in replicas):
        return replicas
    return [r for r in replicas if r.state == "Following" or not (r.node in lost or _is_lost(r.node, view))]


def _is_unusable(report: pb.CopyStatus, incarnation: str) -> bool:
    """Return whether a directory replica that is recorded as in sync reports that it cannot serve.

    ``incarnation`` is the one that the in-sync set lists for it. A replica starts a new incarnation whenever it may
    have lost unsynced writes. Without metadata, it is that of a reinstalled machine.
    """
    replica = report.directory
    is_blank = bool(incarnation and replica.life) and not replica.HasField("notes")
    return report.state == "Broken" or ((replica.notes.modified or is_blank) and replica.life != incarnation)


def _owner_mismatch(primary: pb.CopyStatus | None, replica: pb.CopyStatus | None) -> str:
    """Return a warning if an owner ID has different names on the primary and the replica, or "" otherwise.

    Files are replicated with numeric owner IDs, so such files would belong to the wrong user on the replica.
    """
    if primary is None or replica is None:
        return ""
    replica_owners = replica.directory.owners
    for owner_id, name in sorted(primary.directory.owners.items()):
        if replica_owners.get(owner_id, name) != name:
            return msg(
                "replica_status.owner_mismatch",
                "files of {user} ({id}) belong to {other_user} on this node; give {user} the same ID on every node",
                user=name,
                id=owner_id,
                other_user=replica_owners[owner_id],
            )
    return ""


def next_displayed_age_change(group: api.GroupView) -> float:
    """Return the Unix time at which the displayed age of one of the group's replicas next changes."""
    dated = (replica for resource in group.resources for replica in resource.copies if replica.HasField("until"))
    return min(
        (
            replica.until.seconds + replica.age.seconds + _age_display_granularity(replica.age.seconds)
            for replica in dated
        ),
        default=math.inf,
    )


def _age_display_granularity(age: int) -> int:
    return next(step for min_age, step in AGE_STEPS if age >= min_age)


def _add_age(replica: api.CopyView, progress: pb.OtherCopy, now: Timestamp) -> None:
    """Set the age of a remote replica's last consistent state."""
    age = 0 if progress.current else max(0, now.seconds - progress.until.seconds)
    age -= age % _age_display_granularity(age)
    if not progress.current:
        replica.until.CopyFrom(progress.until)
    replica.age.CopyFrom(protobuf_time_conversion.duration(age))


def _add_resync_progress(replica: api.CopyView, progress: pb.OtherCopy, dirty_count: int) -> None:
    """Copy the resync progress that the primary reports into the replica's status."""
    replica.since.CopyFrom(progress.since)
    if replica.state == "InStep":
        if progress.HasField("verification"):
            replica.verification.CopyFrom(progress.verification)
        return
    replica.bytes_left, replica.files_left, replica.rate = progress.bytes_left, progress.files_left, progress.rate
    replica.listed = dirty_count
    # older nodes send no estimate
    seconds = progress.seconds_left or (progress.bytes_left / progress.rate if progress.rate else 0)
    if seconds:
        replica.time_left.CopyFrom(protobuf_time_conversion.duration(round(seconds)))
    if progress.HasField("still_since"):
        replica.still_since.CopyFrom(progress.still_since)


def summarize_unhealthy_replicas(replicas: list[api.CopyView]) -> str:
    """Return a one-line summary of the replicas that need attention, or "" if all are healthy."""
    return join_texts(
        "; ", (_describe_replica_problem(replica) for replica in replicas if replica.why or not _is_healthy(replica))
    )


def _is_healthy(replica: api.CopyView) -> bool:
    return replica.state in ("Writing", "InStep") or (
        replica.state == "Following" and replica.age.seconds < MAX_HEALTHY_AGE_SECONDS
    )


def _describe_replica_problem(replica: api.CopyView) -> str:
    why = get_prose(replica, "why")
    if replica.state == "Joining":
        cause = "" if why in ("", RESYNCING) else concat(" (", why, ")")  # omit a redundant reason
        return describe_replica_progress(replica) + cause
    if replica.state == "Broken":
        return msg("replica_status.unusable", "{node} has no usable replica: {reason}", node=replica.node, reason=why)
    if replica.state == "Unknown" and why:
        return msg(
            "replica_status.unknown",
            "the state of the replica on {node} is unknown: {reason}",
            node=replica.node,
            reason=why,
        )
    if replica.state == "Unknown":
        return msg("replica_status.unreported", t"{replica.node} has not reported its replica yet")
    if replica.state == "Following":
        return msg(
            "replica_status.lagging",
            "{node} is {duration} behind",
            node=replica.node,
            duration=format_seconds(replica.age.seconds),
        ) + (concat(": ", why) if why else "")
    if replica.state == "InStep":
        return msg(
            "replica_status.in_sync_with_warning",
            "{node} is in sync, but {reason}",
            node=replica.node,
            reason=why,
        )
    return msg("replica_status.out_of_sync", t"{replica.node} is out of sync") + (concat(": ", why) if why else "")
