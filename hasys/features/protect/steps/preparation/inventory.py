"""All installed packages of this machine, with their relations and files."""

import os
import platform
import re
import shutil
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from hasys.features.protect.steps.preparation.blueprint import Package
from hasys.node.programs import query
from hasys.util.files import read_or_empty
from hasys.util.install_hints import APT, detect_package_manager

DPKG_DIR = Path("/var/lib/dpkg")
MAX_SHARING_SOURCES = 3
"""A directory to which more source packages than this contribute belongs to none of them."""
_FIELD = re.compile(r"^([\w-]+):[ \t]*(.*(?:\n[ \t].*)*)", re.MULTILINE)
_RELATION = re.compile(r"([^\s(:]+)(?::\w+)?\s*(?:\(\s*([<=>]++)\s*([^\s()]+)\s*\))?")
_UNIT_FILE = re.compile(r"(?:/usr)?/lib/systemd/system/([^/]+\.(?:service|socket|timer|path))|/etc/init\.d/([^/]+)")
_RPM_FORMAT = (
    r"%{NAME}\t%{EPOCHNUM}:%{VERSION}-%{RELEASE}\t%{ARCH}\t%{SOURCERPM}\t%{INSTALLTIME}\t%{SIZE}\n"
    r"[%{REQUIRENAME}\t]\n[%{RECOMMENDNAME}\t]\n[%{PROVIDENAME}\t]\n[%{FILENAMES}\t]\n\f"
)
_RPM_BASE = ("bash", "coreutils", "coreutils-single", "systemd", "filesystem", "rpm", "dnf", "zypper")


class Inventory:
    """One state of the package database."""

    def __init__(self, packages: Iterable[Package], files: Mapping[str, Sequence[str]]) -> None:
        self.packages = {package.name: package for package in packages}
        self._files = files

    def files_of(self, name: str) -> Sequence[str]:
        return self._files.get(name, ())

    def units_of(self, name: str) -> list[str]:
        matches = filter(None, map(_UNIT_FILE.fullmatch, self.files_of(name)))
        return sorted({match[1] or f"{match[2].removesuffix('.sh')}.service" for match in matches})

    def owners_of(self, path: str) -> list[str]:
        """Return the packages that contain a real path. With a merged /usr, one may list /usr/bin/x as /bin/x."""
        is_merged = path.startswith(("/usr/bin/", "/usr/sbin/", "/usr/lib"))
        return [*self._owners.get(path, ()), *(self._owners.get(path[4:], ()) if is_merged else ())]

    def is_shared(self, directory: str) -> bool:
        """Return whether a directory belongs to the whole machine."""
        owners = self.owners_of(directory)
        sources = {self.packages[name].source for name in owners}
        return directory == "/" or len(sources) > MAX_SHARING_SOURCES or not self.system.isdisjoint(owners)

    def providers_of(self, relation: str) -> list[str]:
        name = relation.partition(" ")[0]
        if name.startswith("/"):
            return self._providers.get(name) or self.owners_of(name)
        return [name] if name in self.packages else self._providers.get(name, [])

    def with_dependencies(self, names: Iterable[str]) -> set[str]:
        """Return these packages and all installed ones that satisfy their dependencies."""
        found, pending = set[str](), list(names)
        while pending:
            if (name := pending.pop()) not in found and name in self.packages:
                found.add(name)
                relations = (relation for choices in self.packages[name].depends for relation in choices)
                pending += (provider for relation in relations for provider in self.providers_of(relation))
        return found

    @cached_property
    def system(self) -> set[str]:
        """The base system."""
        return self.with_dependencies(name for name, package in self.packages.items() if package.is_base)

    @cached_property
    def _owners(self) -> Mapping[str, list[str]]:
        owners = defaultdict(list)
        for name, files in self._files.items():
            for path in files:
                owners[path].append(name)
        return owners

    @cached_property
    def _providers(self) -> Mapping[str, list[str]]:
        providers = defaultdict(list)
        for package in self.packages.values():
            for relation in package.provides:
                providers[relation.partition(" ")[0]].append(package.name)
        return providers


def uses_apt() -> bool:
    return detect_package_manager() == APT and bool(shutil.which("dpkg"))


def read_platform() -> str:
    """Return what two machines must have in common to use the same packages."""
    release: Mapping[str, str] = {}
    with suppress(OSError):
        release = platform.freedesktop_os_release()
    version = release.get("VERSION_ID", "")
    return f"{release.get('ID', 'linux')} {version if uses_apt() else version.partition('.')[0]} {platform.machine()}"


def read_inventory() -> Inventory:
    return _read_dpkg() if uses_apt() else _read_rpm()


def read_stanzas(file: Path) -> list[dict[str, str]]:
    """Return the records of a file in Debian's control format."""
    records = read_or_empty(file).decode(errors="replace").split("\n\n")
    return [fields for record in records if (fields := dict(_FIELD.findall(record)))]


def dpkg_info(name: str, architecture: str, suffix: str) -> Path:
    qualified = DPKG_DIR / "info" / f"{name}:{architecture}.{suffix}"
    return qualified if qualified.exists() else DPKG_DIR / "info" / f"{name}.{suffix}"


def _read_dpkg() -> Inventory:
    states = read_stanzas(Path("/var/lib/apt/extended_states"))
    automatic = {fields.get("Package") for fields in states if fields.get("Auto-Installed") == "1"}
    architectures = ("all", query("dpkg", "--print-architecture").strip())
    # After a crash, the latest states are only in dpkg's journal.
    databases = (DPKG_DIR / "status", *sorted(DPKG_DIR.glob("updates/[0-9]*")))
    stanzas = (fields for file in databases for fields in read_stanzas(file))
    latest = {fields["Package"]: fields for fields in stanzas if fields.get("Architecture") in architectures}
    packages, files = [], {}
    for name, fields in latest.items():
        state = fields.get("Status", "").rpartition(" ")[2]
        if state in ("", "not-installed", "config-files"):
            continue
        listing = dpkg_info(name, fields["Architecture"], "list")
        files[name] = [path for path in os.fsdecode(read_or_empty(listing)).split("\n") if path]
        dependencies = f"{fields.get('Pre-Depends', '')},{fields.get('Depends', '')}".split(",")
        local_fields = ("Status", "Conffiles", "Config-Version", "Triggers-Pending", "Triggers-Awaited")
        size = fields.get("Installed-Size", "")
        packages.append(
            Package(
                name,
                fields.get("Version", ""),
                fields["Architecture"],
                fields.get("Source", name).partition(" ")[0],
                depends=tuple(filter(None, map(_parse_relations, dependencies))),
                recommends=_parse_relations(fields.get("Recommends", "")),
                suggests=_parse_relations(fields.get("Suggests", "")),
                enhances=_parse_relations(fields.get("Enhances", "")),
                provides=_parse_relations(fields.get("Provides", "")),
                conflicts=_parse_relations(f"{fields.get('Conflicts', '')},{fields.get('Breaks', '')}"),
                is_base=fields.get("Essential") == "yes" or fields.get("Priority") in ("required", "important"),
                is_complete=state in ("installed", "triggers-pending", "triggers-awaited"),
                is_automatic=name in automatic or fields.get("Priority") == "standard",
                installed_at=listing.stat().st_mtime if files[name] else 0.0,
                size=int(size) * 1024 if size.isdecimal() else 0,
                control="".join(f"{key}: {value}\n" for key, value in fields.items() if key not in local_fields),
            )
        )
    return Inventory(packages, files)


def _parse_relations(text: str) -> tuple[str, ...]:
    matches = filter(None, map(_RELATION.search, re.split("[,|]", text)))
    return tuple(" ".join(filter(None, match.groups())) for match in matches)


def _read_rpm() -> Inventory:
    """dnf resolves versions and conflicts itself, so the relations have only names."""
    chosen = query("dnf", "--quiet", "--disablerepo=*", "repoquery", "--userinstalled", "--queryformat=%{name}\n")
    manual, packages, files = set(chosen.split()), [], {}
    for record in query("rpm", "--query", "--all", f"--queryformat={_RPM_FORMAT}").split("\f")[:-1]:
        rows = [tuple(filter(None, line.split("\t"))) for line in record.split("\n")]
        (name, version, architecture, source, installed_at, size), requires, recommends, provides, paths = rows[:5]
        if architecture not in ("noarch", platform.machine()):
            continue
        files[name] = paths
        packages.append(
            Package(
                name,
                version.removeprefix("0:"),
                architecture,
                source.rsplit("-", 2)[0],
                depends=tuple(map(_parse_rich_dependency, requires)),
                recommends=tuple(choice for text in recommends for choice in _parse_rich_dependency(text)),
                provides=provides,
                is_base=name in _RPM_BASE,
                is_automatic=bool(manual) and name not in manual,
                installed_at=float(installed_at),
                size=int(size),
            )
        )
    return Inventory(packages, files)


def _parse_rich_dependency(text: str) -> tuple[str, ...]:
    """Return the candidates in a dependency such as ``(a >= 1 or b if c)``. Words that name nothing do no harm."""
    if not text.startswith("("):
        return (text,)
    return tuple(re.findall(r"[^\s()]+(?:\([^\s()]*\))*", re.split(r"\s(?:if|unless)\s", text)[0]))
