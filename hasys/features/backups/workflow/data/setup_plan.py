"""Check new backup settings of a group, and say what they would do. Nothing is changed."""

import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from hasys.api.schema import group_backups
from hasys.api.schema.field_rules import fill_defaults
from hasys.api.schema.node_steps import backup_setup_steps as steps
from hasys.api.schema.protobuf_time_conversion import format_duration
from hasys.features.backups.workflow.data.access import list_programs
from hasys.features.backups.workflow.data.database_setup import select_databases
from hasys.features.backups.workflow.data.group_data import GroupData, not_set_up_message
from hasys.features.protect.workflow.preparation import list_replicated_paths
from hasys.model.backup_setup import PGBACKREST, NodeFacts
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import NotFound, Refused
from hasys.model.protected_paths import is_within
from hasys.model.snapshots import format_time
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.node_calls import call_step

if TYPE_CHECKING:
    from hasys.api.client import Client

DAY_SECONDS = 24 * 3600


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings that the user has given. The others keep their values."""

    repository: str = ""
    every: float | None = None
    keep: float | None = None
    append_only: bool | None = None


@dataclass(frozen=True, slots=True)
class SetupPlan:
    data: GroupData
    settings: Settings
    spec: pb.GroupBackup
    databases: Mapping[str, pb.PostgreSQL]
    """The databases that will use the repository."""
    facts: Mapping[str, NodeFacts]
    """By reachable node, beginning with the Active. Empty if the repository and its secrets stay as they are."""

    @property
    def keeps_less(self) -> bool:
        """Whether backups will be deleted that the present settings keep."""
        old, new = self.data.spec, self.spec
        resumes_expiry = old.append_only or (new.every.seconds > 0 and not old.every.seconds)
        is_shorter = resumes_expiry or new.keep.seconds < old.keep.seconds
        return is_shorter and new.repository == old.repository and not new.append_only


async def plan_setup(cluster: Client, data: GroupData, settings: Settings, *, has_secrets: bool) -> SetupPlan:
    """Return the plan. Raises ``Refused`` if the backups could not work."""
    spec = _merge(data, settings)
    await cluster.apply([with_backup(data.group, spec)], dry_run=True)
    databases, facts = select_databases(data, spec.repository), {}
    if settings.repository or has_secrets:
        _check_coverage(data, databases)
        programs = [*list_programs(spec.repository), *([PGBACKREST] if databases else ())]
        # A group that has backups already has its clone, which must not be counted twice.
        directories = {} if data.spec.repository else data.directories
        for node in data.list_reachable_nodes():
            request = steps.inspect(spec.repository, programs, directories, node == data.group.status.assignment.node)
            facts[node] = await call_step(cluster, node, request)
        _check_nodes(data, spec.repository, facts)
    else:
        has_new_retention = (spec.keep, spec.append_only) != (data.spec.keep, data.spec.append_only)
        databases = {name: item for name, item in databases.items() if has_new_retention and item.spec.backup.stanza}
    return SetupPlan(data, settings, spec, databases, facts)


def _merge(data: GroupData, settings: Settings) -> pb.GroupBackup:
    spec = pb.GroupBackup(secrets="pending")
    spec.MergeFrom(data.spec)
    spec.repository = settings.repository or spec.repository
    if not spec.repository:
        raise NotFound(not_set_up_message(data.name))
    for field, value in ((spec.every, settings.every), (spec.keep, settings.keep)):
        if value is not None:
            field.FromMilliseconds(round(value * 1000))
    if settings.append_only is not None:
        spec.append_only = settings.append_only
    fill_defaults(spec)
    return spec


def with_backup(group: pb.Group, spec: pb.GroupBackup) -> pb.Object:
    """Return the group with other backup settings. It has no version, because its status keeps changing."""
    changed = pb.Group(metadata=group.metadata, spec=group.spec)
    changed.metadata.resource_version = 0
    changed.spec.backup.CopyFrom(spec)
    return pb.Object(group=changed)


def _check_coverage(data: GroupData, databases: Mapping[str, pb.PostgreSQL]) -> None:
    """Refuse backups that would contain none of the group's data, because they would only look like protection."""
    has_backups = any(item.spec.HasField("backup") for item in data.databases.values())
    if not (data.directories or databases or has_backups) and (
        names := group_backups.list_uncovered(pb.Group(), data.resources)
    ):
        refusal = msg("data_backup.nothing_covered", "the backups would not contain {names}", names=", ".join(names))
        other_tool = msg("data_backup.use_other_tool", "back up volumes and shared disks with another tool")
        raise Refused(concat(refusal, "; ", join_texts("; ", map(_explain_unsupported, data.databases)) or other_tool))


def _explain_unsupported(name: str) -> str:
    return msg(
        "data_backup.database_unsupported",
        t"PostgreSQL needs a directory or S3 with HTTPS; for a separate repository, run "
        t"'hasys postgresql backup setup {name} --repository DIRECTORY --config FILE'",
    )


def _check_nodes(data: GroupData, repository: str, facts: Mapping[str, NodeFacts]) -> None:
    paths = {repository, *(found.real_path for found in facts.values())} - {""}
    for directory in list_replicated_paths(data.objects):
        if any(is_within(path, directory) or is_within(directory, path) for path in paths):
            raise Refused(
                msg(
                    "data_backup.inside_data",
                    "{repository} overlaps the protected data in {path}, and would be damaged with it; choose a "
                    "repository on another machine",
                    repository=repository,
                    path=directory,
                )
            )
    if all(found.space_problem for found in facts.values()):
        raise Refused(join_texts("\n", (_explain_space(node, found) for node, found in facts.items())))


def _explain_space(node: str, found: NodeFacts) -> str:
    return msg(
        "data_backup.no_space",
        "{node} has no space for the clone that a backup reads: {reason}",
        node=node,
        reason=found.space_problem,
    )


def format_retention(spec: pb.GroupBackup) -> str:
    days, rest = divmod(spec.keep.seconds, DAY_SECONDS)
    return format_duration(spec.keep) if rest else f"{days}d"


def describe_settings(group: str, spec: pb.GroupBackup) -> str:
    parts = (
        msg("data_backup.target", t"Backups of {group} go to {spec.repository}"),
        msg("data_backup.every", "every {duration}", duration=format_duration(spec.every))
        if spec.every.seconds
        else msg("data_backup.on_request", "only on request"),
        msg("data_backup.append_only", "never deleted by hasys")
        if spec.append_only
        else msg("data_backup.keep", "kept for {duration}", duration=format_retention(spec)),
    )
    return join_texts(", ", parts)


def describe_plan(plan: SetupPlan) -> Iterator[str]:
    yield describe_settings(plan.data.name, plan.spec)
    if not plan.facts:
        return
    for path, excluded in plan.data.directories.items():
        without = msg("data_backup.plan_excluded", "{path}, without {names}", path=path, names=", ".join(excluded))
        yield concat("- ", without if excluded else path)
    yield concat("- ", msg("data_backup.plan_settings", "the group's software and the cluster's configuration"))
    for name, database in plan.data.databases.items():
        if name in plan.databases:
            line = msg(
                "data_backup.plan_database",
                t"PostgreSQL {name}, continuously with pgBackRest; this needs one restart if archive_mode is off",
            )
            yield concat("- ", line)
        elif database.spec.HasField("backup"):
            yield msg("data_backup.plan_own_repository", t"PostgreSQL {name} keeps its own repository")


def list_warnings(plan: SetupPlan) -> Iterator[str]:
    data, spec = plan.data, plan.spec
    if plan.keeps_less:
        horizon = format_time(time.time() - spec.keep.seconds)
        yield msg("data_backup.will_expire", "the backups from before {time} will be deleted", time=horizon)
    if not plan.facts:
        return
    if data.spec.repository not in ("", spec.repository):
        yield msg(
            "data_backup.former_repository", t"the earlier backups stay in {data.spec.repository}; keep its passphrase"
        )
    for node in (node.name for node in data.group.spec.nodes if node.name not in plan.facts):
        yield msg(
            "data_backup.node_down",
            t"{node} is down; when it returns, it fetches the passphrase, and 'hasys doctor' there shows what else it "
            t"needs",
        )
    for node, found in plan.facts.items():
        if found.space_problem:
            yield _explain_space(node, found)
        if found.is_local_disk:
            yield msg(
                "data_backup.local_disk",
                "{path} is on a disk of {node}, so the backups would be lost with that server",
                path=spec.repository,
                node=node,
            )
    yield from next(iter(plan.facts.values())).advice
    for name, database in data.databases.items():
        if name not in plan.databases and not database.spec.HasField("backup"):
            yield _explain_unsupported(name)
