"""Compare the entries of a blueprint with the files of this machine."""

import os
import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from hasys.comparison.software.listing import DIST_INFO, find_metadata, is_in_library
from hasys.config.state.quarantine import disk_usage, has_space
from hasys.features.protect.steps.preparation.blueprint import (
    ABSENT,
    DIRECTORY,
    FILE,
    LINK,
    Blueprint,
    Entry,
    describe_paths,
    list_names,
)
from hasys.features.protect.steps.preparation.entries import CONFIG_TREES, Files, has_same_content, sign_tree
from hasys.features.protect.steps.preparation.inventory import Inventory
from hasys.features.protect.steps.preparation.leftovers import Leftovers
from hasys.features.protect.steps.preparation.local_data import LocalData
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.util.files import nearest_existing

_MAX_LISTED_FILES = 10
_SCRATCH_DIRECTORIES = ("log", "logs", "tmp", "temp", "cache")
"""These differ between any two nodes, so a plan does not mention that they stay."""
_INACTIVE_FILE = re.compile(r".*(~|\.((dpkg|ucf)-\w+|rpmnew|rpmsave|bak|old|orig|log|pid|lock)|-available/.*|/\.[^/]*)")


@dataclass(slots=True)
class FilePlan:
    """The changes to files. Parents come before their content."""

    written: list[Entry] = field(default_factory=list)
    adjusted: list[Entry] = field(default_factory=list)
    """The entries whose content stays."""
    replaced: list[str] = field(default_factory=list)
    newer: list[str] = field(default_factory=list)
    """The replaced files that were changed later than those of the source."""
    removed: list[str] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    """The paths that the source lacks, and that stay because a service or a job outside the group names them."""
    data: list[str] = field(default_factory=list)
    """The files and directories that differ, and that stay because they may be the only copy of the program's data."""
    programs: list[str] = field(default_factory=list)
    """The real paths here that name unpackaged software."""
    locations: dict[str, str] = field(default_factory=dict)
    """The real path of each entry here, where a directory may be a link to another disk."""
    obstacles: list[str] = field(default_factory=list)
    signatures: dict[str, frozenset[tuple[int, int, int]]] | None = None
    """The state of the replaced and removed paths before the quarantine got its copy. With None, nothing is checked."""

    def describe(self) -> Iterator[str]:
        copied = [entry for entry in self.written if entry.type != DIRECTORY and entry.root]
        if copied := [entry for entry in copied if "packaged" not in entry.fact]:
            sizes, roots = Counter[str](), {entry.root for entry in copied}
            outermost = {root: min(roots.intersection(map(str, Path(root).parents)), default=root) for root in roots}
            for entry in copied:
                sizes[outermost[entry.root]] += entry.size
            size = format_bytes(sizes.total())
            yield describe_paths(
                lambda names: msg("preparation.copy", t"copy {names} ({size})"),
                (root for root, _ in sizes.most_common()),
            )
        parents = {os.path.dirname(entry.path) for entry in self.written}
        if created := [e.path for e in self.written if e.type == DIRECTORY and e.root == e.path not in parents]:
            yield msg("preparation.create_directories", "create the directories {names}", names=list_names(created))
        if self.replaced:
            yield describe_paths(
                lambda names: msg("preparation.replace", t"replace {names}, and keep the old files in the quarantine"),
                self._abridge(self.replaced),
            )
        if self.removed:
            yield describe_paths(
                lambda names: msg("preparation.remove", t"move {names} to the quarantine"),
                self._abridge(self.removed),
            )
        if self.adjusted:
            yield describe_paths(
                lambda names: msg("preparation.adjust", t"correct the owner or the permissions of {names}"),
                (entry.path for entry in self.adjusted),
                limit=12,
            )

    def _abridge(self, paths: Sequence[str]) -> list[str]:
        """Return the paths with one item for the many files of a program, which would hide all others."""
        roots = {os.path.dirname(path) if path.endswith(DIST_INFO) else path for path in self.programs}
        owners = [max(roots.intersection(map(str, Path(path).parents)), default=path) for path in paths]
        counts = Counter(owners)
        return [
            f"{root}/... ({counts[root]})" if counts[root] > _MAX_LISTED_FILES else path
            for path, root in zip(paths, owners, strict=True)
        ]


def plan_files(
    blueprint: Blueprint, files: Files, inventory: Inventory, new_packages: Collection[str], *, is_restore: bool = False
) -> FilePlan:
    """Return what differs. ``new_packages`` are being installed, so their default configuration counts for nothing.

    Only a restore from a backup replaces the data in a program's tree.
    """
    plan, versions = FilePlan(), {package.name: package.version for package in blueprint.software.packages}
    directories, fresh, optional = {"": ""}, set[str](), set(blueprint.optional)
    installed = {path for path in optional if path.endswith(DIST_INFO) and find_metadata(path)}
    for entry in blueprint.entries:
        parent, _, name = entry.path.rpartition("/")
        if parent not in directories or name in ("", ".", ".."):
            continue
        path = plan.locations[entry.path] = f"{directories[parent]}/{name}"
        if files.is_off_limits(path):
            continue
        current = Entry(path, ABSENT) if parent in fresh else files.describe(path)
        if entry.path in optional and current.type != ABSENT:
            continue
        if entry.root in installed and not (entry.type == current.type == DIRECTORY):
            continue
        is_relocated = (entry.type, current.type, current.user) == (DIRECTORY, LINK, "root") and os.path.isdir(path)
        if is_relocated and not is_in_library(parent):  # There, a link leads to another version.
            directories[entry.path] = os.path.realpath(path)
            continue
        is_binding = entry.is_required or entry.package in new_packages
        owners = inventory.owners_of(path)
        if entry.type == FILE and not path.startswith(CONFIG_TREES):  # A program must match the rest of its package.
            is_binding &= all(inventory.packages[owner].version == versions.get(owner) for owner in owners)
        is_written = False
        if entry.type == ABSENT:
            plan.removed += [path] if current.type in (FILE, LINK) and not owners else []
        elif current.type == ABSENT:
            is_written = is_binding or not entry.package or entry.type == DIRECTORY
        elif has_same_content(entry, current):
            plan.adjusted += [entry] if is_binding and _permissions(entry) != _permissions(current) else []
        elif current.type == DIRECTORY and (inventory.is_shared(path) or files.has_foreign_content(path)):
            plan.obstacles.append(
                msg(
                    "preparation.directory_in_the_way",
                    t"{path} is a directory that other programs use, but a link or a file on the other node; give it "
                    t"the same layout on both nodes",
                )
            )
        elif is_written := is_binding or entry.type == DIRECTORY:
            plan.replaced.append(path)
            plan.newer += (
                [path] if current.modified_ns > entry.modified_ns > 0 and "packaged" not in current.fact else []
            )
        if is_written:
            plan.written.append(entry)
            fresh.add(entry.path)
        if entry.type == DIRECTORY:
            directories[entry.path] = path
    if not is_restore:
        _spare_data(plan, LocalData(blueprint, files, inventory, plan.locations, fresh), new_packages)
    known = {*plan.locations.values(), *plan.locations}
    plan.programs = [
        directories.get(path) or f"{directories[parent]}/{os.path.basename(path)}"
        for path in blueprint.programs
        if (parent := os.path.dirname(path)) in directories and path not in fresh
    ]
    leftovers = Leftovers(files, inventory, known, blueprint.needs.units)
    extra = (*_find_extra_files(blueprint, files, inventory, known), *leftovers.find(plan.programs))
    plan.removed, plan.kept = leftovers.spare_other_software(plan.removed), leftovers.kept
    gone = {*plan.replaced, *plan.removed, *extra}
    plan.removed = [
        path for path in dict.fromkeys((*plan.removed, *extra)) if gone.isdisjoint(map(str, Path(path).parents))
    ]
    plan.signatures = {path: sign_tree(path) for path in (*plan.replaced, *plan.removed)}
    return plan


def _spare_data(plan: FilePlan, local: LocalData, new_packages: Collection[str]) -> None:
    spared = {plan.locations[entry.path]: data for entry in plan.written if (data := local.find(entry, new_packages))}
    plan.data = sorted({path for path in spared.values() if os.path.basename(path) not in _SCRATCH_DIRECTORIES})
    plan.written = [entry for entry in plan.written if plan.locations[entry.path] not in spared]
    plan.replaced, plan.newer = (
        [path for path in paths if path not in spared] for paths in (plan.replaced, plan.newer)
    )


def _permissions(entry: Entry) -> object:
    return entry.user, entry.group, entry.mode, entry.xattrs


def _find_extra_files(blueprint: Blueprint, files: Files, inventory: Inventory, known: set[str]) -> Iterator[str]:
    offered = {package.name for package in blueprint.software.packages}
    for root in blueprint.mirrored:
        for parent, directories, names in os.walk(root) if os.path.realpath(root) == root else ():
            directories[:] = sorted(name for name in directories if not files.is_off_limits(f"{parent}/{name}"))
            for path in (f"{parent}/{name}" for name in sorted(names)):
                is_kept = path in known or files.is_off_limits(path) or _INACTIVE_FILE.fullmatch(path)
                if not is_kept and offered.issuperset(inventory.owners_of(os.path.realpath(path))):
                    yield path


def check_space(plan: FilePlan, package_bytes: int, quarantine: Path | None = None) -> Iterator[str]:
    """Yield an obstacle for each file system that is too small. An archive has about a third of its package's size.

    ``quarantine`` is the directory that gets a copy of the replaced and removed files.
    """
    by_root = Counter({"/usr": package_bytes, "/var": package_bytes // 3})
    for entry in plan.written:
        by_root[entry.root or entry.path] += entry.size
    if quarantine is not None:
        by_root[str(quarantine)] += sum(disk_usage(Path(path)) for path in (*plan.replaced, *plan.removed))
    needed, examples = Counter[Path](), dict[int, Path]()
    for root, size in by_root.most_common():
        directory = nearest_existing(Path(root))
        needed[examples.setdefault(directory.stat().st_dev, directory)] += size
    for directory, size in needed.items():
        if not has_space(directory, size):
            yield explain_no_space(directory, size)


def explain_no_space(directory: Path, size: int) -> str:
    return msg(
        "preparation.no_space",
        "{path} has too little free space for {size}; free some space there",
        path=directory,
        size=format_bytes(size),
    )
