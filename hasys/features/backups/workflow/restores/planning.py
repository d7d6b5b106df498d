"""Choose what ``hasys data restore`` restores, and on which node. Nothing here changes anything."""

import secrets
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from hasys.api.schema import group_backups
from hasys.api.schema.data_holders import directory_holders
from hasys.api.schema.kinds import Resource, kind_name, resource_kind, unwrap_resource
from hasys.api.schema.node_steps import restore_steps
from hasys.features.backups.workflow.data import listing
from hasys.model.coded_messages import msg
from hasys.model.data_restore import Source, no_backups_error, no_common_directory_error, too_late_error
from hasys.model.errors import NotFound, Refused
from hasys.model.placement_records import NodeState, Phase
from hasys.model.postgresql_restore import RecoveryTarget
from hasys.model.snapshots import Snapshot, select_snapshot
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import CallError, call_step
from hasys.workflows.postgresql import restore as database_restore
from hasys.workflows.postgresql.lookup import Database

if TYPE_CHECKING:
    from hasys.api.client import Client

COMMAND = "hasys data restore"


@dataclass(frozen=True, slots=True)
class Subject:
    """A group, as the store had it at one moment. Without a leader, the agent on this machine supplies it."""

    group: pb.Group
    resources: tuple[Resource, ...]
    reachable: frozenset[str]
    has_leader: bool = True
    dependents: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.group.metadata.name

    @property
    def paths(self) -> list[str]:
        return [item.spec.path for item in self.resources if isinstance(item, pb.ReplicatedDirectory)]

    @property
    def databases(self) -> list[Database]:
        return [Database(self.group, item) for item in self.resources if isinstance(item, pb.PostgreSQL)]

    @property
    def data_names(self) -> list[str]:
        """The paths of the directories, and ``Kind/name`` of every other resource with data."""
        others = (item for item in self.resources if not isinstance(item, pb.ReplicatedDirectory))
        with_data = (item for item in others if resource_kind(item).has_replicas or resource_kind(item).mount_point)
        return [*self.paths, *(f"{kind_name(item)}/{item.metadata.name}" for item in with_data)]

    @property
    def active(self) -> str:
        """The node that holds the group, or "" if it is stopped or has none."""
        if self.has_leader:
            return self.group.status.assignment.node
        return "" if self.group.status.phase in ("", Phase.STOPPED) else min(self.reachable)

    @property
    def is_serving(self) -> bool:
        return self.group.status.phase in (Phase.RUNNING, Phase.DEGRADED)

    @property
    def is_unfinished(self) -> bool:
        """Whether an earlier restore keeps the service from starting."""
        return self.group.status.restore.unfinished and not self.is_serving

    def is_in_sync(self, node: str) -> bool:
        holders = directory_holders(self.group, self.resources)
        is_unknown = not (self.has_leader and holders.is_recorded)
        return node in self.reachable and (is_unknown or holders.has_latest_data(node, self.reachable))

    def choose_node(self, requested: str = "") -> str:
        """Return a reachable node, preferably one with the newest data. Raises ``Refused``."""
        names = [node.name for node in sorted(self.group.spec.nodes, key=lambda node: (-node.priority, node.name))]
        if requested and requested not in names:
            raise Refused(
                msg(
                    "placement.node_not_in_group",
                    "{node} is not a node of {group}; its nodes are {names}",
                    node=requested,
                    group=self.name,
                    names=", ".join(names),
                )
            )
        last_primary = directory_holders(self.group, self.resources).last_primary
        preferred = [name for name in (self.active, last_primary, *names) if name in names]
        node = requested or max(preferred, key=lambda name: (self.is_in_sync(name), name in self.reachable))
        if node not in self.reachable:
            raise Refused(msg("replica_rebuild.node_lost", t"{node} is Lost; start it first"))
        return node


@dataclass(frozen=True, slots=True)
class Plan:
    """A restore of a whole group in place."""

    subject: Subject
    node: str
    source: Source
    paths: tuple[str, ...]
    database: database_restore.Restore | None = None
    accept_loss: bool = False
    warnings: tuple[str, ...] = ()
    id: str = field(default_factory=lambda: secrets.token_hex(8))
    can_undo: bool = True
    remedy: str = ""
    """The command that repeats a restore from the quarantine."""


async def load_subject(cluster: Client, name: str) -> Subject:
    """Return the group of this name. Raises ``NotFound``."""
    objects = [obj for kind in ("Cluster", "Group", "Node") for obj in (await cluster.list(kind)).objects]
    group = next((obj.group for obj in objects if name and obj.group.metadata.name == name), None)
    if group is None:
        raise NotFound(msg("placement.group_not_found", "group {group} does not exist", group=name))
    members = (await cluster.list("", name)).objects
    stored = next(obj.cluster for obj in objects if obj.HasField("cluster"))
    has_leader = bool(stored.metadata.name)  # An agent knows only the level of the cluster.
    nodes = {obj.node.metadata.name for obj in objects if obj.node.status.state != NodeState.LOST or not has_leader}
    reachable = frozenset(node.name for node in group.spec.nodes if node.name in nodes)
    dependents = tuple(obj.group.metadata.name for obj in objects if name in obj.group.spec.needs)
    return Subject(
        group,
        tuple(filter(None, map(unwrap_resource, members))),
        reachable,
        has_leader,
        dependents,
    )


async def read_snapshots(cluster: Client, subject: Subject, node: str) -> list[Snapshot]:
    """Return the group's backups as ``node`` sees them, oldest first."""
    spec = subject.group.spec.backup
    if not spec.repository:
        raise no_backups_error(subject.name)
    return await listing.list_snapshots(cluster, listing.Source([node], spec.repository, spec.secrets), subject.name)


def plan_restore(
    subject: Subject, snapshot: Snapshot, until: float = 0.0, node: str = "", *, accept_loss: bool = False
) -> Plan:
    """Plan the restore of a backup. Databases return to the time ``until``, or to that of the backup."""
    paths = tuple(path for path in subject.paths if path in snapshot.directories)
    if not paths:
        raise no_common_directory_error(subject.name)
    warnings = [
        msg("data_restore.former_directory", t"{path} is no longer part of the group; copy it with --save-to")
        for path in snapshot.directories
        if path not in paths
    ]
    until = until if until > snapshot.time else 0.0  # The time of a backup is displayed without its fraction.
    return _complete(subject, node, Source(snapshot.time, snapshot.id, until), paths, accept_loss, warnings)


async def plan_undo(cluster: Client, subject: Subject, node: str = "", *, accept_loss: bool = False) -> Plan:
    """Plan the return to the data that the last restore has replaced."""
    status, states = subject.group.status.restore, list[Source]()
    if subject.is_unfinished and not status.HasField("undo_time") and subject.has_leader:
        raise too_late_error(subject.name)
    copies = set[str]()
    for name in sorted(subject.reachable):
        with suppress(CallError):
            outcome = await call_step(cluster, name, restore_steps.read_outcome(subject.name), COMMAND)
            states += [outcome.last.previous] if outcome.last and outcome.last.can_undo else []
            copies.update(outcome.copies if subject.is_in_sync(name) and node in ("", name) else ())
    reported = Source(status.undo_time.ToMicroseconds() / 1e6, status.undo_backup)
    source = max(states, key=lambda state: state.time, default=reported)
    is_exact = not source.copy and source is not reported
    if reported.time > source.time + 0.001:  # The node of that restore is down.
        source, is_exact = reported, False
    if (is_exact and source.backup) or source.copy in copies:
        return _complete(subject, source.node or node, source, tuple(subject.paths), accept_loss, [])
    if not source.time:
        raise Refused(msg("data_restore.nothing_to_undo", "{group} has no restore to undo", group=subject.name))
    problem = msg(
        "data_restore.no_kept_copy", "the copy of the previous data was deleted, or its node is down or not in sync"
    )
    if not source.backup:
        raise Refused(problem)
    snapshot = select_snapshot(
        await read_snapshots(cluster, subject, subject.choose_node(node)), backup_id=source.backup
    )
    plan = plan_restore(subject, snapshot, node=node, accept_loss=accept_loss)
    warning = msg(
        "data_restore.undo_from_backup", t"{problem}; this backup may lack the last changes before that restore"
    )
    return replace(plan, warnings=(warning, *plan.warnings))


def _complete(
    subject: Subject, node: str, source: Source, paths: tuple[str, ...], accept_loss: bool, warnings: list[str]
) -> Plan:
    node, database = subject.choose_node(node), None
    if not subject.is_in_sync(node):
        _check_loss(subject, node, accept_loss)
    restorable = [item for item in subject.databases if item.resource.spec.HasField("backup")]
    if len(restorable) == 1:
        if not subject.has_leader:
            raise Refused(msg("local_operation.needs_majority", "this requires a majority; run 'hasys recover'"))
        database_restore.choose_node(restorable[0], set(subject.reachable), node, accept_loss=accept_loss)
        target = RecoveryTarget(datetime.fromtimestamp(source.until or source.time, UTC).isoformat())
        database = database_restore.Restore(restorable[0], node, target)
    warnings += [
        msg(
            "data_restore.separate_database",
            "restore the database {name} separately, with 'hasys data restore {name}'",
            name="/".join(item.key),
        )
        for item in restorable
        if database is None
    ]
    unchanged = {*subject.paths, *group_backups.list_uncovered(subject.group, subject.resources)}
    unchanged -= {*paths, *(f"PostgreSQL/{item.key[1]}" for item in restorable)}
    if unchanged:
        warnings.append(
            msg(
                "data_restore.not_covered",
                "not in the backup, and left unchanged: {names}",
                names=", ".join(sorted(unchanged)),
            )
        )
    if subject.dependents:
        warnings.append(
            msg(
                "data_restore.dependents",
                "these groups need {group} and are not restored; restart them afterwards: {names}",
                group=subject.name,
                names=", ".join(subject.dependents),
            )
        )
    return Plan(subject, node, source, paths, database, accept_loss, tuple(warnings))


def _check_loss(subject: Subject, node: str, accept_loss: bool) -> None:
    if eligible := sorted(filter(subject.is_in_sync, subject.reachable)):
        raise Refused(
            msg(
                "data_restore.node_not_in_sync",
                "the replica on {node} is not in sync; restore on {names}",
                node=node,
                names=", ".join(eligible),
            )
        )
    if not accept_loss:
        raise Refused(
            msg(
                "postgresql_restore.needs_accept_loss",
                "no node with an in-sync replica is available; to start {group} on {node} and give up the newer "
                "data that only the other nodes have, add --accept-loss",
                group=subject.name,
                node=node,
            )
        )
