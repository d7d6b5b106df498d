"""Read the package database of dpkg or RPM."""

import hashlib
import re
import shutil
from abc import ABC, abstractmethod
from collections.abc import Mapping
from functools import cache, cached_property

from hasys.comparison.machine import Machine
from hasys.model.value_class import value_class
from hasys.util import commands
from hasys.util.files import open_without_blocking

DPKG_STATUS, DPKG_INFO = "/var/lib/dpkg/status", "/var/lib/dpkg/info"
_RPM_DATABASES = ("/var/lib/rpm/rpmdb.sqlite", "/var/lib/rpm/Packages", "/var/lib/rpm/Packages.db")
_RPM_TIMEOUT_SECONDS = 30.0
_MAX_DATABASE_BYTES = 256 * 1024 * 1024
_FIELD = re.compile(
    r"^(Package|Status|Version|Source|Architecture|Priority|Essential|Depends|Pre-Depends|Provides|Conffiles):"
    r"(.*(?:\n .*)*)",
    re.MULTILINE,
)
_PACKAGE_NAME = re.compile(r"\s*([^\s(:]+)")
_PROGRAM_PATH = re.compile(r".*/s?bin/[^/]+|/usr/(libexec/([^/]+/)?|lib(64)?/[^/]+/)[^/.]+")
_COMPLETE_STATES = ("installed", "triggers-pending", "triggers-awaited")
_ALGORITHMS = {32: "md5", 40: "sha1", 64: "sha256", 128: "sha512"}
"""The hash algorithms of package databases, by the length of their digests."""


@value_class
class Package:
    """An installed package."""

    name: str
    version: str
    source: str
    state: str = ""
    """The state of an installation that has not finished, such as ``half-configured``."""
    is_base: bool = False
    """Whether the package belongs to the base system, like the shell."""
    depends: tuple[tuple[str, ...], ...] = ()
    """For each dependency, the names of its alternatives."""
    provides: tuple[str, ...] = ()
    is_held: bool = False


class PackageDatabase(ABC):
    """One state of the package database. Results are cached, because a change creates a new instance."""

    def __init__(self, machine: Machine, packages: Mapping[str, Package]) -> None:
        self._machine = machine
        self.packages = packages
        self.owner_of = cache(self._find_owner)
        """Returns the name of the package that contains a file, or ""."""
        self.files_of = cache(self._list_relevant_files)
        """Returns the paths of a package that lie in /etc or are shared objects."""
        self.programs_of = cache(self._list_programs)
        """Returns the paths of a package that lie in a directory for programs."""
        self._digest_of = cache(self._find_digest)

    @abstractmethod
    def _find_owner(self, path: str) -> str: ...

    @abstractmethod
    def _list_files(self, package: str) -> list[str]: ...

    @abstractmethod
    def _find_digest(self, path: str) -> str:
        """Return the digest that a file has in its package, or "" if that is unknown."""

    def end_pass(self) -> None:  # noqa: B027  # Most databases keep nothing large.
        """Free the memory that only lookups need."""

    def _list_relevant_files(self, package: str) -> tuple[str, ...]:
        return tuple(path for path in self._list_files(package) if path.startswith("/etc/") or path.endswith(".so"))

    def _list_programs(self, package: str) -> tuple[str, ...]:
        return tuple(filter(_PROGRAM_PATH.fullmatch, self._list_files(package)))

    def matches_package(self, path: str) -> bool | None:
        """Return whether a file has the content that its package installed, or None if no package says."""
        expected = self._digest_of(path)
        algorithm = _ALGORITHMS.get(len(expected))
        if algorithm is None:
            return None
        actual = self._machine.derive(algorithm, path, lambda: hash_file(self._machine.root + path, algorithm))
        return actual == expected if actual else None

    def first_unmet_dependency(self, package: Package) -> str:
        """Return the name of a dependency of the package that is not installed, or ""."""
        return next((names[0] for names in package.depends if self._available.isdisjoint(names)), "")

    def dependents_of(self, name: str) -> list[str]:
        """Return the installed packages that depend on a package."""
        return self._dependents.get(name, [])

    @cached_property
    def _available(self) -> frozenset[str]:
        return frozenset(name for package in self.packages.values() for name in (package.name, *package.provides))

    @cached_property
    def _dependents(self) -> dict[str, list[str]]:
        dependents: dict[str, list[str]] = {}
        for package in self.packages.values():
            for names in package.depends:
                if len(names) == 1:
                    dependents.setdefault(names[0], []).append(package.name)
        return dependents


class DpkgDatabase(PackageDatabase):
    """The files in /var/lib/dpkg. They are read directly, which needs no lock and no process."""

    def __init__(self, machine: Machine) -> None:
        packages: dict[str, Package] = {}
        self._architectures: dict[str, list[str]] = {}
        self._conffiles: dict[str, tuple[str, str]] = {}
        self._lists: dict[str, bytes] | None = None
        for stanza in machine.read_bytes(DPKG_STATUS, _MAX_DATABASE_BYTES).decode(errors="replace").split("\n\n"):
            fields = {name: value.strip() for name, value in _FIELD.findall(stanza)}
            name, state = fields.get("Package", ""), fields.get("Status", "").rpartition(" ")[2]
            if not name or state in ("", "not-installed", "config-files"):
                continue
            dependencies = f"{fields.get('Pre-Depends', '')},{fields.get('Depends', '')}".split(",")
            packages[name] = Package(
                name,
                fields.get("Version", ""),
                fields.get("Source", name).partition(" ")[0],
                "" if state in _COMPLETE_STATES else state,
                fields.get("Essential") == "yes" or fields.get("Priority") in ("required", "important"),
                tuple(filter(None, (_package_names(dependency, "|") for dependency in dependencies))),
                _package_names(fields.get("Provides", ""), ","),
                fields["Status"].split()[0] == "hold",
            )
            self._architectures.setdefault(name, []).append(fields.get("Architecture", ""))
            for words in map(str.split, fields.get("Conffiles", "").splitlines()):
                if len(words) >= 2:
                    self._conffiles[words[0]] = name, words[1]
        super().__init__(machine, packages)

    def end_pass(self) -> None:
        self._lists = None

    def _read_info(self, package: str, suffix: str) -> bytes:
        names = (package, *(f"{package}:{architecture}" for architecture in self._architectures.get(package, ())))
        return b"".join(self._machine.read_bytes(f"{DPKG_INFO}/{name}.{suffix}", _MAX_DATABASE_BYTES) for name in names)

    def _find_owner(self, path: str) -> str:
        if path.startswith("/etc/"):
            return self._conffiles.get(path, ("", ""))[0]
        if self._lists is None:
            self._lists = {name: b"\n" + self._read_info(name, "list") for name in self.packages}
        # With a merged /usr, a package may list /usr/bin/x as /bin/x.
        tail = path.removeprefix("/usr").encode(errors="replace") + b"\n"
        lines = (b"\n/usr" + tail, b"\n" + tail) if path.startswith("/usr/") else (b"\n" + tail,)
        return next(
            (name for name, files in self._lists.items() if tail in files and any(line in files for line in lines)), ""
        )

    def _list_files(self, package: str) -> list[str]:
        return self._read_info(package, "list").decode(errors="replace").splitlines()

    def _find_digest(self, path: str) -> str:
        if path.startswith("/etc/"):
            return self._conffiles.get(path, ("", ""))[1]
        sums = self._read_info(owner, "md5sums") if (owner := self.owner_of(path)) else b""
        for name in (path[1:], path.removeprefix("/usr/")):
            if (end := sums.find(b"  " + name.encode(errors="replace") + b"\n")) >= 32:
                return sums[end - 32 : end].decode(errors="replace")
        return ""


class RpmDatabase(PackageDatabase):
    """The RPM database, which is read through the ``rpm`` command."""

    def __init__(self, machine: Machine) -> None:
        self._root = machine.root or "/"
        packages = {}
        for line in self._query("-a", "--qf", r"%{NAME} %{EPOCHNUM}:%{VERSION}-%{RELEASE} %{SOURCERPM}\n"):
            if len(words := line.split()) == 3:
                name, version, source = words[0], words[1].removeprefix("0:"), words[2].rsplit("-", 2)[0]
                packages[name] = Package(name, version, source, is_base=source in ("bash", "coreutils", "systemd"))
        super().__init__(machine, packages)

    def _query(self, *arguments: str) -> list[str]:
        """Return the lines that a query prints, or nothing if it finds nothing. Raise ``OSError``."""
        command = [shutil.which("rpm") or "rpm", "--root", self._root, "-q", *arguments]
        result = commands.run(command, timeout=_RPM_TIMEOUT_SECONDS, check=False)
        return [] if result.status else result.stdout.splitlines()

    def _find_owner(self, path: str) -> str:
        return next(iter(self._query("--qf", r"%{NAME}\n", "-f", "--", path)), "")

    def _list_files(self, package: str) -> list[str]:
        return self._query("-l", "--", package)

    def _find_digest(self, path: str) -> str:
        owner = self.owner_of(path)
        lines = self._query("--qf", r"[%{FILEDIGESTS} %{FILENAMES}\n]", "--", owner) if owner else []
        return next((digest for digest, _, name in (line.partition(" ") for line in lines) if name == path), "")


def open_database(machine: Machine) -> PackageDatabase:
    """Return the machine's package database, which is empty if the machine has none."""
    rpm = next((location.path for location in map(machine.locate, _RPM_DATABASES) if location.is_file), "")
    if rpm and not machine.locate(DPKG_STATUS).is_file and shutil.which("rpm"):
        return machine.derive("rpm", rpm, lambda: RpmDatabase(machine))
    return machine.derive("dpkg", DPKG_STATUS, lambda: DpkgDatabase(machine))


def hash_file(path: str, algorithm: str) -> str:
    """Return the hexadecimal digest of a file, or "" if it cannot be read."""
    try:
        with open(path, "rb", opener=open_without_blocking) as file:
            return hashlib.file_digest(file, lambda: hashlib.new(algorithm, usedforsecurity=False)).hexdigest()
    except OSError, ValueError:
        return ""


def _package_names(text: str, separator: str) -> tuple[str, ...]:
    return tuple(match[1] for part in text.split(separator) if (match := _PACKAGE_NAME.match(part)))
