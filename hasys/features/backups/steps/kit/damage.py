"""Find the settings and program files of a group that have changed on this node since a backup.

A kit usually comes from a Standby, whose files can be older than the Active's. A mere difference is therefore no
reason to replace a file; it must also have been changed after the kit was made.
"""

import os
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, replace

from hasys.features.backups.steps.kit.layout import KitIndex
from hasys.features.backups.steps.kit.package_files import PackageFiles, is_changed_after
from hasys.features.protect.steps.preparation.blueprint import (
    DIRECTORY,
    FILE,
    Blueprint,
    Entry,
    Package,
    describe_paths,
    list_names,
)
from hasys.features.protect.steps.preparation.entries import MAX_HASHED_BYTES, Files
from hasys.features.protect.steps.preparation.file_plan import FilePlan, plan_files
from hasys.features.protect.steps.preparation.file_survey import is_transient
from hasys.features.protect.steps.preparation.inventory import Inventory, uses_apt
from hasys.model.coded_messages import msg

_CREDENTIAL_FACTS = {"names", "secret"}
"""The comparison's attributes of a readable certificate or key."""


@dataclass(slots=True)
class Damage:
    """What a restore would change, and what it would leave."""

    files: FilePlan
    packaged: dict[Package, list[str]] = field(default_factory=dict)
    """The paths that come back from each package's archive."""
    warnings: list[str] = field(default_factory=list)

    def describe(self) -> Iterator[str]:
        plan = self.files
        if written := [entry.path for entry in plan.written]:
            yield describe_paths(lambda names: msg("preparation.restore", t"restore {names}"), written)
        if self.packaged:
            yield msg(
                "kit.restore_packaged",
                "restore the changed files of the packages {names} (files: {count})",
                names=list_names(package.name for package in self.packaged),
                count=sum(map(len, self.packaged.values())),
            )
        yield from FilePlan(adjusted=plan.adjusted, removed=plan.removed).describe()


def find_damage(
    blueprint: Blueprint,
    index: KitIndex,
    files: Files,
    installed: Inventory,
    shared: Collection[str] = (),
    until: float = 0.0,
) -> Damage:
    """Compare this node with a kit. ``shared`` has the files that other groups use too.

    With ``until``, files that were written after that time are later work, and stay.
    """
    saved = {package.name: package.version for package in blueprint.software.packages}
    present = {name: installed.packages[name] for name in saved if name in installed.packages}
    other_versions = {name for name in saved if name not in present or present[name].version != saved[name]}
    upgraded = [name for name in blueprint.software.wanted if name in other_versions]
    entries = (_tighten(entry, index.time, has_upgrades=bool(upgraded)) for entry in blueprint.entries)
    tightened = replace(blueprint, entries=tuple(entries), programs=(), optional=())
    plan = plan_files(tightened, files, installed, (), is_restore=True)
    older, kept = list[str](), list[str]()

    def is_damaged(path: str, entry: Entry | None = None) -> bool:
        if entry is not None and entry.type == DIRECTORY and not os.path.lexists(path):
            return is_changed_after(path, index.time)
        if entry is not None and entry.type == FILE and not entry.content:  # A log.
            return False
        if until and os.path.lexists(path) and is_changed_after(path, until):
            return False
        real = os.path.realpath(path)
        facts = {} if files.is_off_limits(real) else files.describe(real).fact
        if "packaged" in facts and not other_versions.isdisjoint(installed.owners_of(real)):
            return False
        if not is_changed_after(path, index.time):
            older.extend([path] if entry is not None and entry.is_required and path in plan.replaced else [])
            return False
        if path in shared or (facts.keys() & _CREDENTIAL_FACTS and entry not in plan.adjusted):
            kept.append(path)
            return False
        return True

    written = [entry for entry in plan.written if is_damaged(plan.locations[entry.path], entry)]
    adjusted = [entry for entry in plan.adjusted if is_damaged(plan.locations[entry.path], entry)]
    replaced = sorted({plan.locations[entry.path] for entry in written}.intersection(plan.replaced))
    removed = list(filter(is_damaged, plan.removed))
    damage = Damage(FilePlan(written, adjusted, replaced, removed=removed, locations=plan.locations))
    checker, unrepaired = PackageFiles(installed, files), list[str]()
    for name, package in present.items():
        known = set(index.deviations.get(name, ()))
        if paths := [path for path in checker.find_deviations(package, index.time) if path not in known]:
            if name not in other_versions and name in index.archives:
                damage.packaged[package] = paths
            elif name not in other_versions or any(map(os.path.lexists, paths)):  # dpkg may skip documentation.
                unrepaired.append(name)
    damage.warnings += (*plan.obstacles[:5], *_describe_rest(older, kept, upgraded, unrepaired))
    if added := sorted(set(_find_added(blueprint, index.time, files, installed)) - {*plan.removed}):
        damage.warnings.append(
            msg(
                "kit.added_files",
                "these files were added beside the programs after the backup, and stay; check that no intruder has "
                "left them: {names}",
                names=list_names(added),
            )
        )
    return damage


def _tighten(entry: Entry, time: float, *, has_upgrades: bool) -> Entry:
    """Return an entry that admits no other content. Only an upgrade may have generated a package's file anew."""
    if entry.type != FILE or not entry.content:
        return entry
    if entry.size > MAX_HASHED_BYTES and is_changed_after(entry.path, time):  # Its size and mtime prove nothing.
        entry = entry._replace(content="unknown")
    return entry._replace(is_required=entry.is_required or not has_upgrades)


def _find_added(blueprint: Blueprint, time: float, files: Files, installed: Inventory) -> Iterator[str]:
    known = {entry.path for entry in blueprint.entries}
    directories = {os.path.dirname(entry.path) for entry in blueprint.entries if entry.root not in ("", entry.path)}
    packaged = (path for name in blueprint.software.used for path in installed.files_of(name))
    directories.update(os.path.dirname(path) for path in packaged if path.startswith(("/usr/", "/opt/")))
    for directory in (path for path in directories if not (files.is_off_limits(path) or installed.is_shared(path))):
        is_changed = os.path.isdir(directory) and is_changed_after(directory, time)
        for path in (f"{directory}/{name}" for name in (os.listdir(directory) if is_changed else ())):
            is_expected = path in known or installed.owners_of(path) or is_transient(path) or files.is_off_limits(path)
            if not is_expected and is_changed_after(path, time):
                yield path


def _describe_rest(older: list[str], kept: list[str], upgraded: list[str], unrepaired: list[str]) -> Iterator[str]:
    if older:
        yield msg(
            "kit.older_files",
            "these files differ from the backup but were last changed before it, so they stay: {names}",
            names=list_names(older, 5),
        )
    if kept:
        yield msg(
            "kit.kept_files",
            "these changed files are certificates or keys, or another group uses them, so they stay: {names}",
            names=list_names(kept, 5),
        )
    if upgraded:
        yield msg(
            "kit.other_versions",
            "these packages were upgraded or removed after the backup, and stay so: {names}",
            names=list_names(upgraded, 5),
        )
    if unrepaired:
        yield msg(
            "kit.reinstall",
            "some packages have changed files that the backup cannot restore; run '{command}'",
            command=" ".join(("apt-get" if uses_apt() else "dnf", "reinstall", *unrepaired)),
        )
