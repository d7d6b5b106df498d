"""Find the unpackaged software that a program or a command belongs to."""

import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence

import hasys
from hasys.comparison.config_text import find_paths
from hasys.comparison.machine import Machine, is_below
from hasys.comparison.packages import PackageDatabase
from hasys.comparison.software import listing
from hasys.comparison.software.listing import DATA_DIRECTORIES, DIST_INFO
from hasys.model.protected_paths import check_replicable_path
from hasys.model.shell_variables import MAX_PATH_CHARS
from hasys.util.installation import find_home

MAX_PARTS = 400
"""The number of entries of a shared directory that are compared."""
_PROJECT_FILES = ("pyvenv.cfg", "package.json", "pyproject.toml", "requirements.txt", "composer.json", "Gemfile")
"""A directory with one of these files belongs to one program."""
NPM_PACKAGE = re.compile(r"(.*?/lib/node_modules)/((?:@[^/]+/)?[^/@][^/]*)")
_PYTHON_SITE = re.compile(r".*?/lib(64)?/python[\d.]{1,8}/(site|dist)-packages(?=/|$)")
_PYTHON_SITES = ("lib/{}/dist-packages", "lib/{}/site-packages", "lib64/{}/site-packages")
_CONVENTIONAL_ROOT = re.compile(
    r"/(opt|srv|usr/local|home/[^/]+|root)/(?!(\.[^/]*|s?bin|lib(64|exec)?|etc|share|include|src|var)(/|$))[^/]+"
    r"|/usr/local/(lib(64|exec)?|share)/(?!(node_modules|(python|perl)[\d.]*|site_\w+|gems|java|[^/-]+-linux-\w+)(/|$))[^/]+"
)
NO_PROJECT = re.compile(
    r"/(opt|srv|home(/[^/]+)?|s?bin|(etc|lib|snap)(/.*)?|usr(/local(/(etc|share|libexec))?|/(?!local/).*)?|.*/\.local)"
)
_EDITABLE_INSTALLATION = re.compile(r".*\.(pth|egg-link)|__editable__.*\.py")
_REQUIREMENT = re.compile(r"Requires-Dist: ([\w.-]{1,200}+)(?!.{0,500}\bextra\b)")
"""A line of METADATA with a dependency that is not optional."""
_MANAGED_VERSION = re.compile(r"(/.+?)/(?:versions|installs)/(?:[^/]+/){1,2}bin/[^/]+")
"""An interpreter in the directory of a version manager, such as nvm, pyenv, rbenv or asdf."""
_VERSION_FILES = (".nvmrc", ".node-version", ".python-version", ".ruby-version", ".tool-versions")
_WORD = re.compile(r"[\w-]{1,200}")
_PACKAGE_NAME = re.compile(r'"((?:@[\w.-]{1,214}/)?[\w.-]{1,214})"[ \t]*:')


class SoftwareSearch:
    """Yields the paths that name software, as :mod:`hasys.comparison.software.listing` defines them.

    Each comes with whether the program is known to need it. Its neighbors can belong to other programs.
    """

    def __init__(self, machine: Machine, packages: PackageDatabase) -> None:
        self._machine, self._packages = machine, packages
        prefixes = {str(find_home() or sys.prefix), sys.base_prefix} - {"/usr", "/usr/local"}
        self._own_paths = [os.path.dirname(hasys.__file__), *prefixes]

    def find_around(self, path: str) -> Iterator[tuple[str, bool]]:
        """Yield the software that has a file or a directory.

        The path counts both as it is named and as it resolves. The name shows a link such as ``current`` that leads
        to another release on each node, and the interpreter of a virtual environment is a link that leads out of it.
        """
        location = self._machine.locate(path)
        is_packaged = location.is_file and bool(self._packages.owner_of(location.path))
        seen = set[str]()
        for name in dict.fromkeys((path, location.path)):
            if is_packaged and name == location.path:
                continue
            if root := self._find_root(name, is_directory=location.is_directory):
                if (real := self._machine.locate(root).path) not in seen:  # Each node may name its release otherwise.
                    seen.add(real)
                    yield from self._split(root, name)
            elif location.is_file and not is_packaged and name != location.path and is_below(name, "/usr/local"):
                yield name, True

    def find_version_choices(self, program: str, directories: Iterable[str]) -> Iterator[str]:
        """Yield the files with which a version manager chooses the program, for processes in these directories.

        Both nodes may have every version, so these files can be their only difference.
        """
        if match := _MANAGED_VERSION.fullmatch(program):
            places = (os.path.dirname(match[1]), *filter(None, directories))
            paths = (os.path.join(place, name) for place in places for name in _VERSION_FILES)
            for path in (f"{match[1]}/alias/default", f"{match[1]}/version", *paths):
                if self._machine.locate(path).is_file:
                    yield path

    def is_project(self, directory: str) -> bool:
        return any(self._machine.locate(f"{directory}/{name}").is_file for name in _PROJECT_FILES)

    def find_python_modules(
        self, interpreter: str, environment: Mapping[str, str], main: str, texts: Iterable[str]
    ) -> Iterator[tuple[str, bool]]:
        """Yield what pip has installed for an interpreter, unless a virtual environment hides it.

        With ``main``, nothing counts unless pip has installed that module. ``texts`` name the modules in use.
        """
        settings = self._machine.read_text(f"{os.path.dirname(os.path.dirname(interpreter))}/pyvenv.cfg")
        if settings and not re.search(r"include-system-site-packages ?= ?true", settings):
            return
        version = os.path.basename(self._machine.locate(interpreter).path)
        prefixes = ("/usr/local", *([f"{home}/.local"] if (home := environment.get("HOME", ""))[:1] == "/" else []))
        sites = [f"{prefix}/{site.format(version)}" for prefix in prefixes for site in _PYTHON_SITES]
        if not main or any({main, f"{main}.py"}.intersection(self._machine.list_directory(site)) for site in sites):
            words = {word for text in texts for word in _WORD.findall(text)}
            for site in sites:
                yield from self._mark_needed(site, words)

    def _mark_needed(self, site: str, words: set[str]) -> Iterator[tuple[str, bool]]:
        """Yield the parts of a shared directory. Needed are those that the words name, and what they require."""
        machine, real = self._machine, self._machine.locate(site).path
        names = (name for name in machine.list_directory(site) if name.endswith(DIST_INFO))
        metadata = {listing.name_distribution(name): f"{real}/{name}" for name in names}
        modules = {*words, *(f"{word}.py" for word in words)}
        pending = [name for name, path in metadata.items() if not modules.isdisjoint(self._list_modules(path))]
        pending += metadata.keys() & map(_name_project, words)
        needed = set[str]()
        while pending:
            if (name := pending.pop()) in metadata and name not in needed:
                needed.add(name)
                lines = machine.read_text(f"{metadata[name]}/METADATA").splitlines()
                pending += (_name_project(match[1]) for match in map(_REQUIREMENT.match, lines) if match)
        for path in self.list_distributions(site):
            yield path, (name := os.path.basename(path)) in needed or name in modules

    def list_distributions(self, site: str) -> Iterator[str]:
        """Yield the distributions in a shared directory of Python, and the modules that belong to none."""
        machine = self._machine
        names, real = machine.list_directory(site), machine.locate(site).path
        if "hasys" in names:  # The directory has the libraries of the running hasys.
            return
        parts, claimed = set[str](), set[str]()
        for name in (name for name in names if name.endswith(DIST_INFO)):
            if machine.locate(f"{real}/{name}/RECORD").is_file:
                claimed |= self._list_modules(f"{real}/{name}")
                parts.add(listing.name_distribution(name))
        parts.update(name for name in names if name not in claimed and not name.endswith(DIST_INFO))
        yield from [f"{site}/{name}" for name in sorted(parts) if not listing.is_ignored(name)][:MAX_PARTS]

    def list_npm_packages(self, directory: str) -> list[str]:
        """Return the names of the packages in a directory such as /usr/local/lib/node_modules."""
        names = [name for name in self._machine.list_directory(directory) if not name.startswith(".")]
        scopes = [name for name in names if name.startswith("@")]
        scoped = (
            f"{scope}/{name}" for scope in scopes for name in self._machine.list_directory(f"{directory}/{scope}")
        )
        return [*(name for name in names if name not in scopes), *scoped][:MAX_PARTS]

    def _list_modules(self, metadata: str) -> frozenset[str]:
        if not (record := self._machine.locate(f"{metadata}/RECORD")).is_file:
            return frozenset()
        return self._machine.derive("modules", record.path, lambda: self._read_modules(record.path))

    def _read_modules(self, record: str) -> frozenset[str]:
        names = listing.parse_record(self._machine.read_bytes(record, listing.MAX_RECORD_BYTES))
        return frozenset(name.partition("/")[0] for name in names)

    def _find_root(self, path: str, *, is_directory: bool) -> str:
        parts = path.split("/")
        parents = ["/".join(parts[:end]) for end in range(2, len(parts) + is_directory)]
        if environment := next((item for item in parents if self._machine.locate(f"{item}/pyvenv.cfg").is_file), ""):
            return environment
        if match := NPM_PACKAGE.match(path) or _PYTHON_SITE.match(path):
            return match[0]
        conventional = match[0] if (match := _CONVENTIONAL_ROOT.match(path)) and match[0] in parents else ""
        candidates = [parent for parent in parents if not NO_PROJECT.fullmatch(parent)]
        for parent in candidates:  # A directory such as /opt/VENDOR can hold several projects.
            if self.is_project(parent) and not check_replicable_path(parent):
                return parent
        if conventional:
            return self._enter_vendor_directory(conventional, parents)
        prefixes = (parent for parent in candidates[1:] if f"{parent}/bin" in parents)
        return next((parent for parent in prefixes if not check_replicable_path(parent)), "")

    def _enter_vendor_directory(self, root: str, parents: Sequence[str]) -> str:
        """Return /opt/VENDOR/PRODUCT instead of /opt/VENDOR, if only the former has a directory of programs."""
        inner = next((parent for parent in parents if os.path.dirname(parent) == root), "")
        has_programs = [self._machine.locate(f"{directory}/bin").is_directory for directory in (root, inner)]
        return inner if inner and has_programs == [False, True] else root

    def _split(self, root: str, path: str) -> Iterator[tuple[str, bool]]:
        machine, location = self._machine, self._machine.locate(root)
        if _PYTHON_SITE.fullmatch(root) and is_below(root, "/usr/local", "/home", "/root"):
            yield from self._mark_needed(root, set(_WORD.findall(path.removeprefix(root))[:1]))
        elif not self._is_unpackaged_directory(root):
            return
        elif package := NPM_PACKAGE.fullmatch(root):
            yield from ((item, True) for item in (root, *self._find_npm_relatives(package[1], package[2])))
        elif self.is_project(root):
            yield from ((item, True) for item in (root, *self._find_editable_sources(root)))
        else:
            # Other programs can live here too. What only a Standby has must count neither as a fault nor as a leftover.
            for name in machine.list_directory(root)[:MAX_PARTS]:
                part = machine.locate(f"{root}/{name}")
                is_inside = part.is_directory and part.path == f"{location.path}/{name}"
                is_part = is_inside and name not in DATA_DIRECTORIES and not listing.is_ignored(name)
                if is_below(path, f"{root}/{name}"):
                    yield f"{root}/{name}", True
                elif is_part:
                    is_needed = name in ("bin", "sbin", "webapps") or bool(listing.MODULE_DIRECTORY.fullmatch(name))
                    yield f"{root}/{name}", is_needed

    def _is_unpackaged_directory(self, path: str) -> bool:
        """Return False also for the directories of hasys, whose version differs during an upgrade of the cluster."""
        location = self._machine.locate(path)
        is_own = any(is_below(own, location.path) or is_below(location.path, own) for own in self._own_paths)
        return location.is_directory and not (is_own or "hasys" in path or self._packages.owner_of(location.path))

    def _find_npm_relatives(self, directory: str, name: str) -> Iterator[str]:
        """Yield the global packages that a package requires, and its plugins, which are named after it."""
        required = set(_PACKAGE_NAME.findall(self._machine.read_text(f"{directory}/{name}/package.json")))
        stem = name.rpartition("/")[2]
        for other in self.list_npm_packages(directory):
            if other in required or other.startswith(f"@{stem}/") or other.rpartition("/")[2].startswith(f"{stem}-"):
                yield f"{directory}/{other}"

    def _find_editable_sources(self, environment: str) -> Iterator[str]:
        """Yield the source trees to which ``pip install -e`` has pointed a virtual environment."""
        machine = self._machine
        for site in (f"{path}/site-packages" for path in machine.expand(f"{environment}/lib/python*")):
            for name in filter(_EDITABLE_INSTALLATION.fullmatch, machine.list_directory(site)):
                paths = find_paths(machine.read_text(f"{site}/{name}"))[:MAX_PARTS]
                for path in (path for path in paths if len(path) <= MAX_PATH_CHARS):
                    root = self._find_root(path, is_directory=True)
                    root = root if root and self.is_project(root) else path
                    if root != environment and not NO_PROJECT.fullmatch(root) and self._is_unpackaged_directory(root):
                        yield root


def _name_project(name: str) -> str:
    return listing.name_distribution(name.replace("-", "_"))
