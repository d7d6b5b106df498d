"""The rules for the backup settings of a group, and what they mean for its nodes and its data."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import PurePosixPath

from hasys.api.schema.data_holders import has_latest_files
from hasys.api.schema.errors import Fault
from hasys.api.schema.field_rules import Problem
from hasys.api.schema.kinds import RESOURCES, Ref, Resource, copy_object, kind_name, resource_kind, unwrap_resource
from hasys.api.schema.post_apply_state_checks import PendingState
from hasys.model.backup_location import check_location
from hasys.model.coded_messages import msg
from hasys.model.placement_records import NodeState
from hasys.model.snapshots import RESTORED_LABEL, Snapshot, find_mass_change
from hasys.v1 import objects_pb2 as pb

NO_REPOSITORY = "none"
"""Removes the settings. An empty message cannot mean that, because ``{appendOnly: false}`` is one too."""
MIN_INTERVAL_SECONDS = 10
MIN_GRACE_SECONDS, MAX_GRACE_SECONDS = 600, 6 * 3600
"""A backup may be late by one interval, within these bounds."""


def keep_stored_settings(spec: pb.GroupSpec, stored: pb.Group | None) -> None:
    """Complete an applied spec, so that a manifest from before the setup of backups does not end them."""
    if spec.backup.repository == NO_REPOSITORY:
        spec.ClearField("backup")
    elif stored is not None and stored.spec.HasField("backup"):
        new, old = spec.backup, stored.spec.backup
        if not new.repository:
            new.repository = old.repository
            new.append_only = new.append_only or old.append_only
        if new.repository == old.repository:
            new.secrets = new.secrets or old.secrets
        if not new.HasField("every"):
            new.every.CopyFrom(old.every)
        if not new.HasField("keep"):  # The default could delete most of the backups.
            new.keep.CopyFrom(old.keep)


def with_stored_settings(obj: pb.Object, stored: pb.Object | None) -> pb.Object:
    """Return a copy of an applied object with the settings that it keeps from the stored one, such as backups."""
    completed = copy_object(obj)
    if completed.HasField("group"):
        keep_stored_settings(completed.group.spec, None if stored is None else stored.group)
    elif stored is not None and (resource := unwrap_resource(completed)) is not None:
        resource_kind(resource).complete_spec(resource, unwrap_resource(stored))
    return completed


def check(spec: pb.GroupSpec) -> Iterator[Problem]:
    """Yield the problems of the settings as a manifest may write them."""
    if spec.backup.repository not in ("", NO_REPOSITORY) and (problem := check_location(spec.backup.repository)):
        yield "spec.backup.repository", problem
    if spec.backup.repository and spec.mode == pb.GroupSpec.Farm:
        yield "spec.backup", msg("group_backup.farm", "a farm has no replicated data: remove this field")
    if 0 < spec.backup.every.ToNanoseconds() < MIN_INTERVAL_SECONDS * 10**9:
        yield (
            "spec.backup.every",
            msg("group_backup.interval_too_short", "must be 0s, or at least {seconds}s", seconds=MIN_INTERVAL_SECONDS),
        )


def check_completed(group: pb.Group) -> Iterator[Problem]:
    """Yield the problems that remain after :func:`keep_stored_settings`."""
    if group.spec.HasField("backup") and not (group.spec.backup.repository and group.spec.backup.secrets):
        yield (
            "spec.backup",
            msg(
                "group_backup.not_set_up",
                "needs a repository and its passphrase: remove this field, and then run "
                "'hasys data backup {group} --repository REPOSITORY'",
                group=group.metadata.name,
            ),
        )


def check_directories(state: PendingState, applied: Collection[Ref]) -> Iterator[Fault]:
    """Refuse a repository in a group's data. It would be lost with that data, and would keep its mount busy."""
    kinds = [kind.name for kind in RESOURCES.values() if kind.mount_point]
    if not any(ref.kind in ("Group", *kinds) for ref in applied):
        return
    for group_ref, group in state.objects("Group"):
        repository = group.group.spec.backup.repository
        for ref, obj in state.objects(*kinds) if repository.startswith("/") else ():
            resource, mount_point = unwrap_resource(obj), RESOURCES[ref.kind].mount_point
            path = mount_point(resource) if mount_point and resource else ""
            if path and PurePosixPath(repository).is_relative_to(path) and (ref in applied or group_ref in applied):
                problem = msg(
                    "group_backup.inside_data",
                    "the backups of {group} are inside {path}, which holds the data of a group: choose a repository "
                    "outside it",
                    group=group_ref.name,
                    path=path,
                )
                yield Fault(group_ref if group_ref in applied else ref, "spec", problem)


def backup_nodes(group: pb.Group, resources: Collection[Resource], nodes: Mapping[str, pb.Node]) -> list[str]:
    """Return the nodes that can back up the group: the in-sync Standby nodes by priority, and then the Active."""
    active = group.status.assignment.node
    standbys = [
        candidate.name
        for candidate in sorted(group.spec.nodes, key=lambda candidate: (-candidate.priority, candidate.name))
        if candidate.name != active
        and has_latest_files(group, resources, nodes, candidate.name)
        and nodes.get(candidate.name, pb.Node()).status.state == NodeState.READY
    ]
    return [*standbys, active] if active else standbys


def owner_of(group: pb.Group) -> str:
    """Return what marks the group's snapshots. A UID alone is a log index, which another cluster may have too."""
    return f"{group.metadata.uid}-{group.metadata.created.ToNanoseconds():x}"


def current_status(group: pb.Group) -> pb.GroupBackupStatus:
    """Return the stored status, or an empty one if that describes a former repository."""
    status = group.status.backup
    return status if status.repository == group.spec.backup.repository else pb.GroupBackupStatus()


def list_recent_changes(group: pb.Group) -> list[str]:
    """Return the IDs of the backups that found a recent mass change whose effect is still in the group's data."""
    history = [
        Snapshot(
            info.id,
            info.time.ToMicroseconds() / 1e6,
            reason=info.reason,
            mass_changes=("/",) if info.mass_change else (),  # The status does not name the directories.
            previous=info.last_intact,
        )
        for info in current_status(group).backups
        if not info.inherited
    ]
    restore = group.status.restore
    return [
        item.id
        for item in find_mass_change(history, restore.undo_time.seconds).found_in
        if not (restore.phase == "Restored" and restore.time.seconds < int(item.time) <= restore.updated.seconds)
    ]


def label_restore(group: pb.Group) -> dict[str, str]:
    """Return the label by which a backup records a completed restore, for when the status is lost with the cluster."""
    restore = group.status.restore
    is_complete = restore.phase == "Restored" and restore.HasField("undo_time")
    return {RESTORED_LABEL: str(restore.undo_time.seconds)} if is_complete else {}


def grace_seconds(spec: pb.GroupBackup) -> int:
    return min(max(spec.every.seconds, MIN_GRACE_SECONDS), MAX_GRACE_SECONDS)


def is_overdue(group: pb.Group, now: float) -> bool:
    """Return whether a scheduled backup is late, even if no node is left to report that."""
    spec, status = group.spec.backup, current_status(group)
    if not spec.every.seconds or group.status.assignment.stopped:
        return False
    due = max(status.next_due.seconds, group.status.assignment.since.seconds)
    return status.overdue or (status.HasField("next_due") and now > due + grace_seconds(spec))


def list_uncovered(group: pb.Group, resources: Iterable[Resource]) -> list[str]:
    """Return the paths and the resources (``Kind/name``) with data that no backup of the group contains."""
    uncovered = list(group.spec.local_paths)
    for resource in resources:
        kind = resource_kind(resource)
        if (kind.has_replicas or kind.mount_point) and not kind.is_backed_up(resource):
            uncovered.append(f"{kind_name(resource)}/{resource.metadata.name}")
    return sorted(uncovered)
