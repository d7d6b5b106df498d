"""The system packages that travel with the copy of a release, because a Standby may be unable to download them."""

import threading
from collections import defaultdict
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from hasys.features.protect.steps.preparation.blueprint import FILE, Blueprint, Entry, Software
from hasys.features.protect.steps.preparation.entries import CONFIG_TREES
from hasys.features.protect.steps.preparation.inventory import Inventory, read_inventory, read_platform
from hasys.features.protect.steps.preparation.package_units import has_daemon, list_applications
from hasys.features.protect.steps.preparation.survey import CRON_FILE
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.package_versions import compare_versions
from hasys.reconciler.upgrades import installer
from hasys.resources.systemd_unit.upgrades.packages import read_installed
from hasys.resources.systemd_unit.upgrades.scope import Scope
from hasys.util.package_holds import find_frontend, find_rpm
from hasys.util.waiting import wait_until

SAME_UPGRADE_SECONDS = 3600.0
"""What was installed within this time of a package or a release may have come with it."""
LOCK_WAIT_SECONDS = 60.0
"""How long a takeover waits for another package manager. The release may not need the packages."""
INSTALL_SECONDS = 120.0
"""How long it waits for the installation, which then goes on. A script may be waiting for the service itself."""


def find_additions(
    inventory: Inventory,
    software: Software,
    differing: Collection[str],
    protected_at: float,
    released_at: float,
    settled: Collection[str] = (),
) -> list[str]:
    """Return the packages of the Active that a release may need, and that a Standby may lack.

    The comparison knows only what the processes have loaded. The rest is judged by when an administrator has chosen it.
    A package that brings a service or a job is left out, because someone must decide on which nodes that runs.
    So are the ``settled`` ones, which the Standby has, or whose difference an operator has accepted.
    """
    since = dict.fromkeys(software.unrelated, max(protected_at, released_at - SAME_UPGRADE_SECONDS))
    since |= dict.fromkeys({*software.used, *software.wanted} - set(software.principal), protected_at)
    chosen = (inventory.packages[name] for name in since.keys() & inventory.packages.keys() - inventory.system)
    names = {item.name for item in chosen if not item.is_automatic and item.installed_at >= since[item.name]}
    names.update(name for name in software.used if name in differing and name in inventory.packages)
    names.difference_update(settled)
    present = inventory.system | inventory.with_dependencies(set(software.used) - names)

    def starts_something(name: str) -> bool:
        companions = with_companions(inventory, [name], differing, protected_at)
        others = {name} | (inventory.with_dependencies([name]) - present)  # The repositories would supply these.
        return any(has_daemon(inventory, other) for other in companions) or any(
            list_applications(inventory.units_of(other)) or _has_cron_job(inventory, other) for other in others
        )

    return [name for name in sorted(names) if not starts_something(name)]


def _has_cron_job(inventory: Inventory, name: str) -> bool:
    return any(map(CRON_FILE.fullmatch, inventory.files_of(name)))


def with_companions(
    inventory: Inventory, names: Collection[str], differing: Collection[str], protected_at: float
) -> list[str]:
    """Return these packages, and those of their dependencies that differ on the Standby or have come with them."""
    found = set()
    for name in names:
        for other in inventory.with_dependencies([name]):
            own, theirs = inventory.packages[name].installed_at, inventory.packages[other].installed_at
            is_recent = theirs >= protected_at and abs(theirs - own) < SAME_UPGRADE_SECONDS
            if other == name or other in differing or is_recent:
                found.add(other)
    return sorted(found)


def list_upgraded(inventory: Inventory, names: Collection[str], differing: Collection[str]) -> list[str]:
    """Return what apt may have to upgrade with these packages. A plugin often admits no later version of its server.

    An upper limit binds only a package that has changed too or has the same source. Every Python module has one, and
    what came with those on the day of the installation is much of the machine.
    """
    packages, bound = inventory.packages, defaultdict(set)
    since = min((packages[name].installed_at for name in names if name in packages), default=0.0) - SAME_UPGRADE_SECONDS
    for package in packages.values():
        has_changed = package.name in differing or package.installed_at >= since
        for name, *limit in (relation.split() for choices in package.depends for relation in choices):
            if name in packages and limit and limit[0] in ("=", "<<", "<="):
                if limit[0] == "=" or has_changed or package.source == packages[name].source:
                    bound[name].add(package.name)
                if limit[0] == "=":
                    bound[package.name].add(name)
    found, added = set[str](), set(names)
    while added:
        found.update(with_companions(inventory, added, differing, since))
        added = {other for name in found for other in bound[name]} - found
    return sorted(found)


def without_foreign_files(blueprint: Blueprint) -> Blueprint:
    """Return a blueprint that writes no file of a package that is newer here, or belongs to another platform.

    A plan replaces no such file, but would add those that this node's version has dropped, and take them for new code.
    """

    def is_packaged(entry: Entry) -> bool:
        return entry.type == FILE and bool(entry.package) and not entry.path.startswith(CONFIG_TREES)

    if not (names := {entry.package for entry in blueprint.entries if is_packaged(entry)}):
        return blueprint
    offered = {package.name: package.version for package in blueprint.software.packages}
    installed, is_same_platform = read_inventory().packages, blueprint.software.platform == read_platform()

    def is_foreign(name: str) -> bool:
        order = compare_versions(installed[name].version, offered.get(name, "")) if name in installed else -1
        return order > 0 if is_same_platform else order != 0

    foreign = set(filter(is_foreign, names))
    entries = (
        e._replace(is_required=False) if is_packaged(e) and e.package in foreign else e for e in blueprint.entries
    )
    return replace(blueprint, entries=tuple(entries))


def find_missing(software: Software) -> dict[str, str]:
    """Return the versions of the ``used`` packages that this node lacks."""
    if not software.used or software.platform != read_platform():
        return {}
    present = set[str]()
    with suppress(OSError):  # The release itself does not depend on the package database.
        present = {name for name, package in read_installed(software.used).items() if package.is_complete}
    return {item.name: item.version for item in software.packages if item.name in set(software.used) - present}


def install(software: Software, scope: Scope | None, copy: Path) -> tuple[dict[str, str], dict[str, str]]:
    """Try to install the missing packages during a takeover. Return those that were added, and those that were not."""
    if missing := find_missing(software):
        wait_until(lambda: not (find_frontend() or find_rpm()), LOCK_WAIT_SECONDS, 0.5)
        # dpkg must not be interrupted, and it outlives the job.
        thread = threading.Thread(target=_try_to_install, args=(software, scope, copy), daemon=True)
        thread.start()
        thread.join(INSTALL_SECONDS)
    lacking = find_missing(software) if missing else {}
    return {name: version for name, version in missing.items() if name not in lacking}, lacking


def _try_to_install(software: Software, scope: Scope | None, copy: Path) -> None:
    """One package that conflicts with something on this node must not hold back the others."""
    add = partial(installer.install, overrides_holds=False, is_takeover=True, is_downgrade=False, is_new=True)
    with suppress(OSError):  # The caller checks the result.
        if missing := find_missing(software):
            add(missing, scope, copy)
        for name, version in find_missing(software).items() if len(missing) > 1 else ():
            add({name: version}, scope, copy)


def explain_lacking(versions: Mapping[str, str], node: str) -> Refused:
    return Refused(
        msg(
            "release_copy.packages_lacking",
            "the release may need packages that {node} could not install; run '{command}' there",
            node=node,
            command=installer.format_command(versions),
        )
    )
