"""Plan the return of lost groups, and find what would prevent it. Nothing is changed."""

import os
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from hasys.api.client import Client
from hasys.api.schema.group_backups import list_uncovered
from hasys.api.schema.kinds import unwrap_resource
from hasys.api.schema.manifest import Manifests
from hasys.config import NodeConfig
from hasys.config.state.quarantine import has_space
from hasys.features.backups.restic.repository import open_repository
from hasys.features.backups.steps.bare_restore import stages
from hasys.features.backups.steps.bare_restore.adaptation import adapt, list_addresses
from hasys.features.backups.steps.bare_restore.old_cluster import find_running_nodes
from hasys.features.backups.steps.bare_restore.provisioning import Provisioning
from hasys.features.backups.steps.bare_restore.selection import describe_doubts
from hasys.features.backups.steps.bare_restore.sources import GroupSource, SourceSearch
from hasys.features.protect.steps.preparation.file_plan import explain_no_space
from hasys.features.protect.steps.preparation.steps import list_objects
from hasys.features.protect.workflow.preparation import describe_plan
from hasys.features.protect.workflow.protect import check_manifests, select_nodes
from hasys.model.coded_messages import concat, msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.data_restore import describe_time
from hasys.model.errors import Refused
from hasys.model.manager_protection import MANAGER_UNIT
from hasys.model.preparation import StandbyPlan
from hasys.model.protected_paths import is_within
from hasys.util.backup_secrets import is_database_config
from hasys.util.files import nearest_existing
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.group_settings.layout import Layout, group_ref
from hasys.workflows.membership.group_nodes import query_interfaces
from hasys.workflows.node_calls import reachable_servers
from hasys.workflows.node_selection import eligible_nodes


@dataclass(frozen=True, slots=True)
class Request:
    """What the administrator has asked for."""

    repository: str
    group: str = ""
    backup_id: str = ""
    time: float | None = None
    addresses: Sequence[str] = ()
    skipped: Sequence[str] = ()
    secrets: str = ""
    """The name of the secret set that opens the repository."""


@dataclass(slots=True)
class Plan:
    """The groups that come back, each after those that it needs."""

    config: NodeConfig
    request: Request
    nodes: Sequence[str]
    """This node comes first."""
    sources: Sequence[GroupSource]
    stages: Mapping[str, str]
    """The stage of each group that the cluster has."""
    objects: Layout
    moved_addresses: Mapping[str, str]
    node_plans: dict[str, list[StandbyPlan]] = field(default_factory=dict)
    doubts: list[str] = field(default_factory=list)
    """The warnings about the choice of the backups."""
    warnings: list[str] = field(default_factory=list)
    obstacles: list[str] = field(default_factory=list)

    @property
    def without_data(self) -> list[GroupSource]:
        """The groups whose data is yet to be restored."""
        return [source for source in self.sources if self.stages.get(source.name) != stages.SERVICE]

    def provisioning(self, source: GroupSource) -> Provisioning:
        return Provisioning(self.config, source.kit, source.name, self.nodes, self.request.skipped)

    def database_time(self, source: GroupSource) -> float | None:
        """Return the time to which a group's databases return. Without one, they get every archived commit."""
        return self.request.time or (source.snapshot.time if self.request.backup_id else None)

    def describe(self) -> Iterator[str]:
        for source in self.sources:
            if source not in self.without_data:
                yield msg(
                    "bare_restore.plan_finish",
                    "Finish the restore of {group}. Its data stays as it is; for another backup, first run "
                    "'hasys data restore {group} --backup ID'.",
                    group=source.name,
                )
                continue
            yield msg(
                "bare_restore.plan_group",
                "Restore group {group} of cluster {cluster} onto {names}, from backup {id} of {time}:",
                group=source.name,
                cluster=source.snapshot.cluster,
                names=", ".join(self.nodes),
                id=source.snapshot.short_id,
                time=describe_time(source.snapshot.time),
            )
            yield from (concat("- ", line) for line in self._describe_group(source))
            for plan in self.node_plans.get(source.name, ()):
                yield from describe_plan(plan, self.provisioning(source).source_name)

    def _describe_group(self, source: GroupSource) -> Iterator[str]:
        own, time = source.objects, self.database_time(source)
        if paths := ", ".join(spec.path for spec in layouts.directories(own).values()):
            size = format_bytes(source.snapshot.size_bytes)
            yield msg("bare_restore.plan_directories", t"restore the directories {paths} ({size})")
        for spec in layouts.databases(own).values():
            target = describe_time(time) if time else msg("postgresql_restore.target_latest", "the end of the WAL")
            yield msg(
                "bare_restore.plan_database", "restore PostgreSQL {name} to {target}", name=spec.cluster, target=target
            )
        if paths or layouts.databases(own):
            yield msg("bare_restore.plan_quarantine", "keep any data that the servers have there in the quarantine")
        addresses = (spec.address for ref, spec in list_addresses(self.objects).items() if ref.group == source.name)
        if names := ", ".join((*layouts.added_units({}, own), *addresses)):
            yield msg("bare_restore.plan_start", t"start {names}")
        if source.has_own_snapshot:
            yield msg("bare_restore.plan_backups", "continue the backups, and delete none of the existing ones")


async def make_plan(cluster: Client, config: NodeConfig, request: Request, downloads: Path) -> Plan:
    """Return the plan, whose kits are in ``downloads``. Raises ``HasysError``."""
    present = stages.read_stages(await list_objects(config))
    repository = open_repository(config, request.repository, request.secrets)
    snapshots, complete = await repository.snapshots(), [name for name in present if present[name] == stages.DONE]
    search = SourceSearch(repository, snapshots, downloads, complete)
    await search.run(request.group, request.backup_id, request.time)
    if not (sources := search.found):
        raise Refused(
            msg(
                "bare_restore.already_present",
                "this cluster already has {names}; to take a group back to a backup, omit --repository",
                names=request.group or ", ".join(sorted({item.group for item in snapshots}.intersection(complete))),
            )
        )
    nodes, left_out = await _choose_nodes(cluster, config)
    original = {ref: obj for source in sources for ref, obj in source.objects.items()}
    remote = {node for source in sources for node in source.kit.index.remote_nodes}
    adapted = adapt(
        original, {node: await query_interfaces(cluster, node) for node in nodes}, request.addresses, remote
    )
    plan = Plan(config, request, nodes, sources, present, adapted.objects, adapted.moved_addresses)
    plan.warnings += (*search.warnings, *adapted.warnings, *left_out)
    plan.obstacles += adapted.obstacles if plan.without_data else ()
    for source in sources:
        _use_repository(plan, source)
    for source in plan.without_data:
        plan.doubts += describe_doubts(snapshots, source.snapshot)
        plan.warnings += source.kit.index.omissions
        _check_coverage(plan, source)
        await _check_old_cluster(plan, source)
    plan.obstacles += _check_space(plan)
    if plan.without_data and not plan.obstacles:
        await _check_cluster(cluster, plan)
    return plan


async def _choose_nodes(cluster: Client, config: NodeConfig) -> tuple[list[str], list[str]]:
    """Return the reachable servers of this site, and a warning about the others."""
    servers, reachable = await eligible_nodes(cluster), await reachable_servers(cluster)
    sites = {node.name: node.site for node in (await cluster.status()).nodes}
    usable = [name for name in servers if name in reachable and sites[name] == sites.get(config.name)]
    nodes = await select_nodes(cluster, config.name, usable)
    names = ", ".join(name for name in servers if name not in nodes)
    warning = msg(
        "bare_restore.nodes_left_out",
        t"these servers are down or at another site, so add them to the groups later: {names}",
    )
    return nodes, [warning] if names else []


def _use_repository(plan: Plan, source: GroupSource) -> None:
    """The share may be mounted elsewhere now. A repository of pgBackRest inside it has then moved too."""
    old, new = (
        source.kit.objects[group_ref(source.snapshot.group)].group.spec.backup.repository,
        plan.request.repository,
    )
    if source.has_own_snapshot:
        settings = plan.objects[group_ref(source.name)].group.spec.backup
        settings.repository, settings.secrets = new, plan.request.secrets
    for backup in (spec.backup for ref, spec in layouts.databases(plan.objects).items() if ref.group == source.name):
        if old.startswith("/") and new.startswith("/") and is_within(backup.repository, old):
            backup.repository = os.path.normpath(os.path.join(new, os.path.relpath(backup.repository, old)))
        is_local = not backup.config or is_database_config(backup.config, source.name)  # Else it may name a host.
        if backup.repository and is_local and not os.path.isdir(backup.repository):
            plan.obstacles.append(
                msg(
                    "bare_restore.database_repository",
                    "the backups of PostgreSQL are in {path}, which is missing; mount it on every server",
                    path=backup.repository,
                )
            )


def _check_coverage(plan: Plan, source: GroupSource) -> None:
    own, stored = source.objects, source.snapshot.directories if source.has_own_snapshot else ()
    group, databases = own[group_ref(source.name)].group, layouts.databases(own)
    uncovered = list_uncovered(group, filter(None, (unwrap_resource(own[ref]) for ref in own if ref not in databases)))
    lacking = [item for item in uncovered if not item.startswith("/")]
    lacking += (str(ref) for ref, spec in databases.items() if not spec.backup.stanza)
    # With the kit of an earlier snapshot, the directories can differ in both directions.
    lacking += sorted({spec.path for spec in layouts.directories(own).values()}.symmetric_difference(stored))
    lacking += [MANAGER_UNIT] if MANAGER_UNIT in layouts.units(own) else []
    if lacking:
        plan.obstacles.append(
            msg(
                "bare_restore.not_covered",
                "the backup cannot bring back {names}, without which {group} must not start; create that group "
                "yourself, set up its backups with this repository, and then run 'hasys data restore {group} "
                "--backup {id}'",
                names=", ".join(lacking),
                group=source.name,
                id=source.snapshot.short_id,
            )
        )
    if paths := ", ".join(group.spec.local_paths):
        plan.warnings.append(msg("bare_restore.local_paths", t"no backup has the local data in {paths}"))


async def _check_old_cluster(plan: Plan, source: GroupSource) -> None:
    index = source.kit.index
    if index.cluster_id == plan.config.cluster_id:  # The group was deleted from this very cluster.
        return
    if running := await find_running_nodes(index, layouts.node_names(source.objects)):
        plan.obstacles.append(
            msg(
                "bare_restore.old_cluster_running",
                "{names} of the old cluster {cluster} is still running, and may have newer data of {group}; run "
                "'hasys status' there, or shut it down for good",
                names=", ".join(running),
                cluster=source.snapshot.cluster,
                group=source.name,
            )
        )


def _check_space(plan: Plan) -> Iterator[str]:
    """Report what does not fit, before any package is installed. Each step checks its own needs again."""
    needed, examples = Counter[Path](), dict[int, Path]()

    def find_disk(path: str | Path) -> Path:
        directory = nearest_existing(Path(path))
        return examples.setdefault(directory.stat().st_dev, directory)

    needed[find_disk(plan.config.data_dir)] = sum({item.kit.index.size_bytes for item in plan.without_data})
    for source in (item for item in plan.without_data if item.has_own_snapshot and item.name not in plan.stages):
        sizes = [(find_disk(path), size) for path, size in source.snapshot.directory_bytes.items()]
        for disk, size in sizes:
            needed[disk] += size
        # Until it is installed, the fetched copy lies on the same disk or on the spare one.
        peak, spare = needed.copy(), find_disk(plan.config.data_dir / "restores" / source.name / "copies")
        for disk, size in sizes:
            peak[disk if has_space(disk, peak[disk] + size) else spare] += size
        yield from (explain_no_space(disk, size) for disk, size in peak.items() if not has_space(disk, size))


async def _check_cluster(cluster: Client, plan: Plan) -> None:
    groups, objects = {*plan.stages, *(source.name for source in plan.sources)}, Layout()
    for source in plan.without_data:
        objects |= stages.build_stage(plan.objects, source.name, stages.SERVICE, groups)
    try:
        await check_manifests(cluster, Manifests(list(objects.values())))
    except Refused as error:
        plan.obstacles.append(str(error))
        return
    for source in plan.without_data:
        plan.node_plans[source.name] = await plan.provisioning(source).plan(cluster)
        for findings in (item.findings for item in plan.node_plans[source.name]):
            plan.obstacles += findings.obstacles
            plan.warnings += findings.warnings
