"""Decide which packages of the source belong to a group, and which of them a Standby must install."""

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from hasys.features.protect.steps.preparation.blueprint import Package, Software
from hasys.features.protect.steps.preparation.inventory import Inventory
from hasys.model.package_versions import compare_versions

_MACHINE_PACKAGE = re.compile(
    r"(hasys|linux-(image|headers|modules)|kernel|grub2?|shim|dkms|initramfs|dracut|firmware|network-manager|NetworkManager"
    r"|netplan\.io|resolvconf|openresolv|systemd-(resolved|timesyncd)|ufw|firewalld|cloud-init|openssh-server|libnss"
    r"|libpam-(?!modules|runtime)\w+|unattended-upgrades|needrestart|task|xserver)(-.*)?"
)
"""The packages that change how a machine boots, connects or admits users. A mere recommendation installs none."""
_OPERATORS = {"<<": (-1,), "<=": (-1, 0), "=": (0,), ">=": (0, 1), ">>": (1,)}
_LANGUAGES = {"openjdk": "java", "nodejs": "node"}


def split_name(name: str) -> list[str]:
    """Return the words of a name without versions, such as ``apache``, ``mod``, ``php`` for libapache2-mod-php8.2."""
    return re.findall(r"[a-z]{2,}", name.lower().removeprefix("lib")) or [name]


def choose_packages(inventory: Inventory, principal: Collection[str], used: Collection[str]) -> set[str]:
    """Return the packages that an application may load. One that it loads on demand shows in no process."""
    chosen = inventory.with_dependencies((*principal, *used))
    pending = [*_find_plugins(inventory, set(principal) - inventory.system), *_find_recommended(inventory, chosen)]
    while pending:
        if (name := pending.pop()) not in chosen:
            added = inventory.with_dependencies([name]) - chosen
            if not any(map(_MACHINE_PACKAGE.fullmatch, added - inventory.system)):
                chosen |= added
                pending += _find_recommended(inventory, added)
    return chosen


def _find_recommended(inventory: Inventory, names: set[str]) -> list[str]:
    relations = (
        relation for name in sorted(names - inventory.system) for relation in inventory.packages[name].recommends
    )
    return [provider for relation in relations for provider in inventory.providers_of(relation)]


def _find_plugins(inventory: Inventory, principal: set[str]) -> list[str]:
    hosts = [inventory.packages[name] for name in principal]
    suggested = {relation.partition(" ")[0] for host in hosts for relation in host.suggests}
    sources, stems = {host.source for host in hosts}, {split_name(name)[0] for name in principal}
    stems |= {language for stem, language in _LANGUAGES.items() if stem in stems}

    def is_related(package: Package) -> bool:
        is_named_alike = package.source in sources or not stems.isdisjoint(split_name(package.name))
        enhances = any(relation.partition(" ")[0] in principal for relation in package.enhances)
        return package.name in suggested or enhances or (is_named_alike and not package.is_automatic)

    return [
        name
        for name, package in sorted(inventory.packages.items())
        if is_related(package) and not name.endswith(("-doc", "-dev", "-devel")) and not inventory.units_of(name)
    ]


def list_unrelated(inventory: Inventory, chosen: Collection[str], services: Collection[str]) -> list[str]:
    """Return the other packages that an administrator has chosen. The application's code may call their programs.

    One that has a running service among ``services`` is another application, and so is one that depends on it.
    """
    others = [
        name
        for name in sorted(inventory.packages.keys() - inventory.system - set(chosen))
        if not inventory.packages[name].is_automatic and not _MACHINE_PACKAGE.fullmatch(name)
    ]
    applications = {name for name in others if any(unit in services for unit in inventory.units_of(name))}
    return [name for name in others if applications.isdisjoint(inventory.with_dependencies([name]))]


def select_changes(software: Software, inventory: Inventory) -> list[Package]:
    """Return the packages to install or upgrade on the machine with this inventory."""
    offered = {package.name: package for package in software.packages}
    present = {name: package for name, package in inventory.packages.items() if package.is_complete}

    def is_newer(name: str) -> bool:
        return name not in present or compare_versions(offered[name].version, present[name].version) > 0

    candidates = {name: package for name, package in offered.items() if is_newer(name)}
    _drop_conflicting(candidates, present, keep={*software.principal, *software.used})
    pending = [*software.principal, *(name for name in (*software.used, *software.wanted) if name not in present)]
    changes = {name: candidates[name] for name in pending if name in candidates}
    for _ in range(len(candidates)):
        result = {**present, **changes}
        before, after, available = map(_Providers, (present.values(), result.values(), candidates.values()))
        unmet = (choices for package in changes.values() for choices in package.depends if not after.find(choices))
        added = {name for choices in unmet for name in available.find(choices)[:1]}
        # An upgrade takes along the packages that need exactly the old version, or whose old version it breaks.
        added.update(name for package in changes.values() for name in after.find(package.conflicts))
        added.update(
            name
            for name in present.keys() & candidates.keys()
            if any(before.find(choices) and not after.find(choices) for choices in present[name].depends)
        )
        if not (added := (added & candidates.keys()) - changes.keys()):
            break
        changes |= {name: candidates[name] for name in sorted(added)}
    _follow_newer_siblings(changes, present)
    return list(changes.values())


def _drop_conflicting(candidates: dict[str, Package], present: Mapping[str, Package], keep: Collection[str]) -> None:
    """Drop what is optional and conflicts with the Standby's own choice, such as another mail server."""
    staying = [package for name, package in present.items() if name not in candidates]
    installed, offered = _Providers(staying), _Providers(candidates.values())
    dropped = {name for package in staying for name in offered.find(package.conflicts)}
    dropped.update(name for name, package in candidates.items() if installed.find(package.conflicts))
    while dropped := dropped - set(keep):
        gone = _Providers([candidates.pop(name) for name in dropped])
        left = _Providers((*present.values(), *candidates.values()))
        dropped = {
            name
            for name, package in candidates.items()
            if any(gone.find(choices) and not left.find(choices) for choices in package.depends)
        }


def _follow_newer_siblings(changes: dict[str, Package], present: Mapping[str, Package]) -> None:
    """A package that needs exactly its own version of another one must follow that one, which is never downgraded."""
    for _ in range(len(changes)):
        result = {**present, **changes}
        newer = {
            name: result[sibling].version
            for name, package in changes.items()
            for choices in package.depends
            if (sibling := choices[0].removesuffix(f" = {package.version}")) != choices[0]
            and sibling in result
            and compare_versions(result[sibling].version, package.version) > 0
        }
        if not newer:
            return
        for name, version in newer.items():
            old = changes[name]
            changes[name] = replace(old, version=version, control=old.control.replace(old.version, version))


class _Providers:
    """An index of the names that some packages have or provide."""

    def __init__(self, packages: Iterable[Package]) -> None:
        self._versions: dict[str, list[tuple[str, str]]] = {}
        for package in packages:
            for relation in (f"{package.name} = {package.version}", *package.provides):
                name, _, version = relation.partition(" = ")
                self._versions.setdefault(name, []).append((package.name, version))

    def find(self, relations: Iterable[str]) -> list[str]:
        """Return the packages that match any of the relations."""
        return [
            package
            for name, *bound in map(str.split, relations)
            for package, version in self._versions.get(name, ())
            if not bound or (version and compare_versions(version, bound[1]) in _OPERATORS.get(bound[0], ()))
        ]
