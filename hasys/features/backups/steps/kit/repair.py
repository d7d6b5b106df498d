"""Bring back a group's settings and program files on this node. The data of the group is not touched."""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from hasys.api.schema.kinds.scheduled_jobs import list_sources
from hasys.api.schema.node_steps.kit_steps import RepairReport
from hasys.comparison.group_records import RECORDS_FILE, GroupRecords
from hasys.config import NodeConfig
from hasys.features.backups.steps.kit import layout
from hasys.features.backups.steps.kit.damage import Damage, find_damage
from hasys.features.backups.steps.kit.download import Kit
from hasys.features.backups.steps.kit.group_setup import keep_previous
from hasys.features.backups.steps.kit.package_files import locate
from hasys.features.backups.steps.kit.relations import list_unreplicated, select_group
from hasys.features.protect.steps.preparation.apt import archive_name
from hasys.features.protect.steps.preparation.blueprint import ABSENT, FILE, Package, list_names
from hasys.features.protect.steps.preparation.channel import Reader
from hasys.features.protect.steps.preparation.entries import Files, list_own_paths, open_examiner
from hasys.features.protect.steps.preparation.file_copy import copy_files
from hasys.features.protect.steps.preparation.file_plan import FilePlan, check_space
from hasys.features.protect.steps.preparation.inventory import DPKG_DIR, read_inventory
from hasys.features.protect.steps.services.job_steps import open_job_files
from hasys.features.protect.workflow.preparation import list_replicated_paths
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.protected_paths import is_within
from hasys.resources.scheduled_jobs.definitions import Definition, export_definitions, install_definitions
from hasys.util import commands, systemd
from hasys.util.files import read_or_empty
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.group_settings import layout as layouts
from hasys.workflows.progress import ignore_progress


class Copies(Reader):
    """The files below a local directory."""

    def __init__(self, root: Path) -> None:
        self._root = root

    async def read(self, ranges: Sequence[tuple[str, int, int]]) -> list[bytes | None]:
        return [self._read(*item) for item in ranges]

    def _read(self, path: str, offset: int, length: int) -> bytes | None:
        if not os.path.isfile(copy := f"{self._root}{path}"):  # The kit's omissions name it.
            return None
        with open(copy, "rb") as file:
            return os.pread(file.fileno(), length, offset)


async def repair(
    config: NodeConfig,
    group: pb.Group,
    objects: Sequence[pb.Object],
    kit: Kit,
    skipped: Sequence[str],
    dry_run: bool,
    until: float = 0.0,
) -> RepairReport:
    """Compare this node with a kit, and undo the changes. ``objects`` are those of all groups."""
    name, managed = group.metadata.name, list_replicated_paths(objects)
    blueprint, own = kit.read_blueprint(name), select_group(layouts.layout_of(objects), name)
    local = (*skipped, *map(os.path.realpath, skipped), *group.spec.local_paths, *list_unreplicated(group))
    excluded = (*managed, *blueprint.managed_paths, *blueprint.needs.skipped, *local, *list_own_paths(config))
    files = Files(open_examiner(config, managed), excluded)
    damage = find_damage(blueprint, kit.index, files, read_inventory(), set(_list_shared(config, name, objects)), until)
    saved = layouts.files(kit.objects)
    edited = {
        ref.name: spec.path
        for ref, spec in layouts.files(own).items()
        if ref in saved and saved[ref].path == spec.path and saved[ref].content not in ("", spec.content)
        if not any(is_within(spec.path, path) for path in skipped)
    }
    jobs = [job for job in _find_lost_jobs(config, name, own, kit) if not any(is_within(job.name, p) for p in skipped)]
    steps, entry = list(damage.describe()), ""
    if others := [*edited.values(), *(job.name for job in jobs)]:
        steps.append(msg("preparation.restore", "restore {names}", names=list_names(others)))
    copies = await _fetch(kit, damage, files) if steps else {}  # A dry run finds a damaged kit before any downtime.
    if steps and not dry_run:
        entry = await _replace_files(config, name, copies, others)
        if jobs:
            with open_job_files(config, name) as job_files:
                install_definitions(job_files, [*export_definitions(job_files), *jobs])
    return RepairReport(tuple(steps), (*damage.warnings, *kit.index.omissions), tuple(edited), entry)


def _list_shared(config: NodeConfig, group: str, objects: Sequence[pb.Object]) -> Iterator[str]:
    records = GroupRecords(config.data_dir / RECORDS_FILE)
    for other in (obj.group.metadata for obj in objects if obj.group.metadata.name not in ("", group)):
        paths = (key.partition(":")[2] for key in records.get(other.uid).keys if key.startswith(("file:", "program:")))
        yield from (name for path in paths for name in (path, os.path.realpath(path)))


def _find_lost_jobs(config: NodeConfig, group: str, own: layouts.Layout, kit: Kit) -> list[Definition]:
    """Return the jobs that the group still names, but whose file is gone or unreadable."""
    if not (named := {source for obj in own.values() for source in list_sources(obj.scheduled_jobs)}):
        return []
    with open_job_files(config, group) as files:
        lost = named - {definition.name for definition in export_definitions(files)}
    return [definition for definition in kit.index.groups[group].jobs if definition.name in lost]


async def _fetch(kit: Kit, damage: Damage, files: Files) -> dict[Path, FilePlan]:
    """Return the changes by the directory that has their files, if there is room for them."""
    names = [layout.FILES, *(f"{layout.PACKAGES}/{archive_name(package)}" for package in damage.packaged)]
    await kit.fetch(names, kit.index.size_bytes + sum(package.size for package in damage.packaged))
    copies = dict(_unpack(kit, package, paths, files) for package, paths in damage.packaged.items())
    copies[kit.directory / layout.FILES] = damage.files
    if obstacle := next((line for plan in copies.values() for line in check_space(plan, 0)), ""):
        raise Refused(obstacle)
    return copies


async def _replace_files(config: NodeConfig, group: str, copies: dict[Path, FilePlan], others: Sequence[str]) -> str:
    """Nothing is changed before the present files are in the quarantine."""
    replaced = (path for plan in copies.values() for path in (*plan.replaced, *plan.removed))
    entry = keep_previous(config, group, dict.fromkeys((*replaced, *filter(os.path.isabs, others))))
    for root, plan in copies.items():
        await copy_files(plan, Copies(root), ignore_progress)
    if systemd.is_running():
        systemd.reload()
    return entry


def _unpack(kit: Kit, package: Package, paths: Sequence[str], files: Files) -> tuple[Path, FilePlan]:
    """Only the damaged files are copied. A reinstallation would run scripts that touch the data or start services."""
    root, plan = kit.target / f"package-{package.name}", FilePlan()
    archive = kit.directory / layout.PACKAGES / archive_name(package)
    commands.run(["dpkg-deb", "--extract", archive, root], timeout=commands.UNTIL_STALLED)
    overrides = read_or_empty(DPKG_DIR / "statoverride")
    for path in sorted(paths):
        entry, current = files.describe(f"{root}{path}"), files.describe(real := locate(path))
        if entry.type == current.type == FILE:  # The package's scripts may have set these.
            mode = current.mode if os.fsencode(f" {path}\n") in overrides else entry.mode
            entry = entry._replace(mode=mode, user=current.user, group=current.group, xattrs=current.xattrs)
        if entry.type not in ("", ABSENT):
            plan.written.append(entry._replace(path=path))
            plan.locations[path] = real
            plan.replaced.append(real)
    return root, plan
