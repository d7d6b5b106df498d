"""Decide which directories and files belong to a service.

Replicating too little loses data at a failover. Replicating too much makes another program's directory read-only on
the Standby. A path is therefore selected only if the service uses it and no unrelated package owns it.
"""

import os
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path, PurePosixPath

from hasys.model.shell_variables import MAX_PATH_CHARS
from hasys.util.files import read_or_empty

MAX_CONFIG_FILES = 2000
MAX_CONFIG_BYTES = 256 << 10
"""The limits of the search for paths in the configuration."""
MAX_WALKED_ENTRIES, MAX_WALKED_DEPTH = 5000, 6
"""The limits of the search for links and settings in a data directory."""
MAX_LINKS = 40
"""The number of symbolic links that Linux follows in one path."""
CERTIFICATE_STORES = ("/etc/letsencrypt", "/var/lib/dehydrated")
"""Each renewal adds files to these directories, and points a link at them."""

_CONFIG_PARENTS = ("/etc/opt", "/etc", "/usr/local/etc")
_SHARED_CONFIG_DIRECTORIES = ("/etc/default", "/etc/sysconfig")
"""The directories that hold one file for each service."""
_DATA_PARENTS = (
    "/var/lib/private", "/var/lib", "/var/spool", "/var/cache", "/var/log", "/var/opt", "/var/local", "/var/www",
    "/srv",
)  # fmt: skip
"""The directories in which each service has a subdirectory."""
_STATE_PARENTS = ("/var/lib", "/var/spool", "/var/opt", "/srv")
_VOLATILE = ("/dev", "/proc", "/run", "/sys", "/tmp", "/var/tmp", "/var/log/journal")  # noqa: S108  # Only compared.
_SOFTWARE = (
    "/bin", "/boot", "/etc/init.d", "/etc/rc.d", "/lib", "/lib64", "/sbin", "/snap",
    "/usr/bin", "/usr/lib", "/usr/lib64", "/usr/libexec", "/usr/sbin", "/usr/share",
    "/usr/local/bin", "/usr/local/lib", "/usr/local/libexec", "/usr/local/sbin", "/usr/local/share",
)  # fmt: skip
_SHARED_DIRECTORIES = frozenset((
    "/", "/etc", "/home", "/media", "/mnt", "/opt", "/root", "/usr", "/usr/local", "/var", *_CONFIG_PARENTS,
    *_DATA_PARENTS,
)) - {"/var/www"}  # fmt: skip
_MACHINE_FILES = {
    "/etc/dhcp": ("dhclient*", "dhclient"),
    "/var/lib/dhcp": ("dhclient*", "dhclient"),
    "/etc/zabbix": ("zabbix_agent*", "zabbix-agent"),
}
"""The files that a service of the machine keeps in the directory of a server, and the name of that service."""
_NOT_WALKED = re.compile(r"\..*|vendor|node_modules|site-packages|__pycache__|tests?|docs?|cache|tmp|uploads|Maildir")
_INACTIVE_CONFIG = re.compile(
    r"^\.|-available$|^examples?$|\.(dpkg-\w+|ucf-\w+|rpmnew|rpmsave|bak|orig|hasys-old\d*)$|~$"
)
_PATH = re.compile(r"""(?:^|(?<=[\s"'=,:({\[>])|(?<=:-)|(?<=^-\w))(?:file://)?(/[\w.@+-][\w.@+/-]*)""")
_QUOTED_PATH = re.compile(r"""["'](/[^"'\n ]* [^"'\n]*)["']""")
_HOME = re.compile(r"(?<!\S)~([a-z_][\w-]*)")
_ACCOUNT = re.compile(r"[^:]++:[^:]*+:\d++:\d++:[^:]*+:(/[^:]++):")
"""A line in the format of /etc/passwd, with the home."""
_XML_COMMENT = re.compile(r"<!--.*?(-->|\Z)", re.DOTALL)
_COMMENT = re.compile(r"^\s*(;|//|%).*|(^|\s)#.*")


@dataclass(frozen=True, slots=True)
class PathEvidence:
    """The paths that may belong to a service, by how they were found."""

    names: Collection[str]
    """The names of the service's unit, packages and users."""
    used: Collection[str] = ()
    """The files that are open for writing, and the state and working directories."""
    declared: Collection[str] = ()
    """The paths in the unit and on the command lines."""
    packaged: Collection[str] = ()
    """The files and directories of the service's packages."""
    created: Collection[str] = ()
    """The home directories of the service's users, and the paths in the packages' installation scripts."""
    platform: Collection[str] = ()
    """The paths of the service's interpreter, which are selected although another package owns them."""


@dataclass(slots=True)
class PathSelection:
    """The paths of a service, by what hasys does with them."""

    config_directories: set[str] = field(default_factory=set)
    data_directories: set[str] = field(default_factory=set)
    files: set[str] = field(default_factory=set)
    excluded: set[str] = field(default_factory=set)
    """The skipped paths that lie within a selected directory."""
    dependencies: set[str] = field(default_factory=set)
    """The paths that the service reads and that belong to something else."""
    unreplicated: set[str] = field(default_factory=set)
    """The files that the service writes in a directory that it shares with other programs."""
    settings: list[tuple[str, str]] = field(default_factory=list)
    """The location, as FILE:LINE, and the text of every configuration line that is not a comment."""
    links: dict[str, str] = field(default_factory=dict)
    """The target of each symbolic link near the top of a data directory."""
    aliases: set[str] = field(default_factory=set)
    """The paths that the service names, and that lead elsewhere through a symbolic link."""

    @property
    def directories(self) -> set[str]:
        return self.config_directories | self.data_directories

    def simplify(self, skipped: Collection[str] = ()) -> None:
        """Drop the skipped paths, and every path that a selected directory contains."""
        kept = {directory for directory in self.directories if not is_within(directory, skipped)}
        outermost = {directory for directory in kept if not is_within(directory, kept - {directory})}
        self.config_directories &= outermost
        self.data_directories &= outermost
        self.files = {path for path in self.files if not is_within(path, (*outermost, *skipped))}
        self.excluded = {path for path in (*skipped, *self.excluded) if is_within(path, outermost)}
        covered = (*outermost, *self.files, *skipped)
        self.unreplicated = {path for path in self.unreplicated if not is_within(path, covered)}
        self.dependencies = {
            path
            for path in self.dependencies - _SHARED_DIRECTORIES
            if not is_within(path, (*covered, *_VOLATILE, "/var/log"))
        }


def merge_selections(selections: Iterable[PathSelection]) -> PathSelection:
    """Return the paths of several services, none of which contains another."""
    merged = PathSelection()
    for item in selections:
        merged.config_directories |= item.config_directories
        merged.data_directories |= item.data_directories
        merged.files |= item.files
        merged.excluded |= item.excluded
        merged.dependencies |= item.dependencies
        merged.unreplicated |= item.unreplicated
        merged.aliases |= item.aliases
        merged.settings += item.settings
    merged.simplify()
    return merged


def is_within(path: str, directories: Iterable[str]) -> bool:
    """Return whether the path is one of the directories or lies below one."""
    return any(f"{path}/".startswith(f"{directory}/") for directory in directories)


def find_data_links(selection: PathSelection) -> set[str]:
    """Return the symbolic links through which the service reaches its data directories from outside them.

    A node without these links would start the service on its own, empty directory. Packages and systemd create theirs.
    """
    aliases = (path for path in selection.aliases if is_within(os.path.realpath(path), selection.data_directories))
    return {
        link
        for alias in aliases
        for link in _follow(alias)
        if not is_within(link, (*selection.directories, *selection.excluded, *_SOFTWARE))
        and not is_within(os.path.realpath(link), ("/var/lib/private", "/var/cache/private", "/var/log/private"))
    }


def _follow(path: str) -> Iterator[str]:
    """Yield the real location of each symbolic link that the kernel passes when it resolves the path."""
    for _ in range(MAX_LINKS):
        prefixes = map(str, (*reversed(PurePosixPath(path).parents), PurePosixPath(path)))
        if not (prefix := next(filter(os.path.islink, prefixes), "")):
            return
        parent = os.path.realpath(os.path.dirname(prefix))
        yield os.path.join(parent, os.path.basename(prefix))
        path = str(Path(parent, os.readlink(prefix), PurePosixPath(path).relative_to(prefix)))


def find_paths(text: str) -> list[str]:
    """Return the absolute paths in a command line argument or a line of configuration."""
    return [path for path in (*_PATH.findall(text), *_QUOTED_PATH.findall(text)) if len(path) <= MAX_PATH_CHARS]


def read_settings(file: Path, name: str) -> list[tuple[str, str]]:
    """Return the location, as NAME:LINE, and the text of each line of a small text file that is not a comment."""
    content = read_or_empty(file, MAX_CONFIG_BYTES)
    text = "" if b"\0" in content else content.decode(errors="replace")
    if file.suffix == ".xml":
        text = _XML_COMMENT.sub(lambda comment: "\n" * comment[0].count("\n"), text)
    active = ((number, _COMMENT.sub("", line).strip()) for number, line in enumerate(text.splitlines(), 1))
    return [(f"{name}:{number}", line) for number, line in active if line]


def walk_top(directory: Path) -> Iterator[os.DirEntry[str]]:
    """Yield the entries near the top of a directory, level by level, without those of libraries and uploads."""
    level, remaining = [str(directory)], MAX_WALKED_ENTRIES
    for _ in range(MAX_WALKED_DEPTH):
        found: list[os.DirEntry[str]] = []
        for parent in level:
            with suppress(OSError), os.scandir(parent) as entries:  # One huge directory must not hide the others.
                found += islice(entries, min(remaining - len(found), MAX_WALKED_ENTRIES // 10))
        found.sort(key=lambda entry: entry.path)
        yield from found
        remaining -= len(found)
        level = [
            item.path for item in found if item.is_dir(follow_symlinks=False) and not _NOT_WALKED.fullmatch(item.name)
        ]


class PathSelector:
    """Selects the paths of one service."""

    def __init__(
        self,
        evidence: PathEvidence,
        is_foreign: Callable[[str], bool],
        home_of: Callable[[str], str],
        root: Path = Path("/"),
    ) -> None:
        """Create the selector for the file system at ``root``.

        ``is_foreign`` returns whether a path belongs only to packages that are unrelated to the service. ``home_of``
        returns the home directory of a user, or "".
        """
        self._evidence = evidence
        self._is_foreign = is_foreign
        self._home_of = home_of
        self._root = root
        self._selection = PathSelection()

    def select(self, added: Collection[str] = (), skipped: Collection[str] = ()) -> PathSelection:
        """Return the service's paths, with the user's ``added`` paths and without the ``skipped`` ones."""
        evidence, selection = self._evidence, self._selection
        for path in self._existing((*self._conventional_paths(), *evidence.packaged)):
            self._consider_by_name(path)
        for path in self._conventional_paths():
            if is_within(path, _STATE_PARENTS) and self._at(path).is_symlink():  # The data was moved to another disk.
                for target in self._existing([path]):
                    self._consider_data(target)
        for path in self._existing(evidence.created):
            if is_within(path, ("/srv",)):
                self._consider_data(path)
            else:
                self._consider_by_name(path)
        for path in self._existing(evidence.declared):
            self._consider_declared(path)
        for path in self._existing(evidence.used):
            self._consider_used(path)
        for path in self._existing((*evidence.platform, *added)):
            self._add(path)
        self._follow_configuration()
        self._follow_links()
        self._exclude_machine_files()
        selection.simplify(set(self._existing(skipped)))
        return selection

    def _conventional_paths(self) -> Iterator[str]:
        for name in self._evidence.names:
            yield from (f"{parent}/{name}" for parent in (*_SHARED_CONFIG_DIRECTORIES, *_STATE_PARENTS))
            for parent in _CONFIG_PARENTS:
                yield from (f"{parent}/{name}{suffix}" for suffix in ("", ".conf", ".d"))

    def _consider_by_name(self, path: str) -> None:
        """Select the configuration or state directory around a path if it is named after the service."""
        entry = entry_below(path, (*_SHARED_CONFIG_DIRECTORIES, *_CONFIG_PARENTS, *_STATE_PARENTS))
        is_candidate = entry and (is_within(entry, _CONFIG_PARENTS) or self._is_directory(entry))
        if is_candidate and self._is_named_after_service(entry) and not self._is_foreign(entry):
            self._add(entry)

    def _consider_declared(self, path: str) -> None:
        entry = entry_below(path, (*_SHARED_CONFIG_DIRECTORIES, *_CONFIG_PARENTS))
        if is_within(path, CERTIFICATE_STORES):
            self._consider_mentioned(path)
        elif entry and not is_within(entry, _SOFTWARE) and not self._is_foreign(entry):
            inner = entry_below(path, (entry,))  # docker-registry has /etc/docker/registry, not /etc/docker.
            is_inner = "-".join(inner.split("/")[-2:]) in self._evidence.names and self._is_directory(inner)
            self._add(inner if is_inner and not self._is_named_after_service(entry) else entry)
        elif is_within(path, _CONFIG_PARENTS) or not self._is_directory(path):
            self._selection.dependencies.add(path)
            self._read_settings(path if not is_within(path, (*_SOFTWARE, *_VOLATILE)) else "")
            self._consider_data(path)
        else:
            self._consider_data(path)

    def _consider_used(self, path: str) -> None:
        if is_within(path, _CONFIG_PARENTS):
            self._consider_declared(path)
        elif not (
            self._consider_data(path, is_used=True)
            or self._is_directory(path)
            or is_within(path, (*_VOLATILE, "/var/log"))
        ):
            self._selection.unreplicated.add(path)

    def _consider_data(self, path: str, *, is_used: bool = False) -> bool:
        """Select the data directory around a path, and return whether there is one.

        A cache counts only while it is in use, and the service's own logs stay on each node.
        """
        if is_within(path, (*_VOLATILE, *_SOFTWARE, *_CONFIG_PARENTS)):
            return False
        directory = entry_below(path, _DATA_PARENTS)
        if not directory and (is_used or self._is_directory(path)):
            directory = path if self._is_directory(path) else os.path.dirname(path)
        if (
            not directory
            or directory in _SHARED_DIRECTORIES
            or not self._is_directory(directory)
            or (is_within(directory, ("/var/cache",)) and not is_used)
            or (is_within(directory, ("/var/log",)) and self._is_named_after_service(directory))
            or (self._is_foreign(directory) and not is_within(directory, ("/var/www", "/srv")))
        ):
            return False
        self._selection.data_directories.add(directory)
        return True

    def _add(self, path: str) -> None:
        selection = self._selection
        if not self._is_directory(path):
            selection.files.add(path)
        elif is_within(path, _CONFIG_PARENTS):
            selection.config_directories.add(path)
        else:
            selection.data_directories.add(path)

    def _follow_configuration(self) -> None:
        """Read the selected configuration, and consider the paths that it mentions."""
        selection = self._selection
        nested = (file for directory in sorted(selection.config_directories) for file in self._walk(directory))
        for file in islice((*sorted(selection.files), *nested), MAX_CONFIG_FILES):
            self._read_settings(file)
        mentioned = [
            path
            for _, line in selection.settings
            for path in (*find_paths(line), *map(self._home_of, _HOME.findall(line)))
        ]
        for path in self._existing((*mentioned, *self._find_parents_of_homes())):
            self._consider_mentioned(path)

    def _find_parents_of_homes(self) -> Iterator[str]:
        """Yield the directories that have nothing but the homes of the service's own users.

        A server may create a home only at the first login, and the users that are added later get theirs there too.
        """
        accounts = (_ACCOUNT.match(line) for _, line in self._selection.settings)
        homes = {os.path.normpath(account[1].partition("/./")[0]) for account in accounts if account}
        for parent in sorted(set(map(os.path.dirname, homes))):
            with suppress(OSError, ValueError):
                if homes.issuperset(
                    f"{parent}/{name}" for name in os.listdir(self._at(parent)) if name != "lost+found"
                ):
                    yield parent

    def _walk(self, directory: str) -> Iterator[str]:
        for parent, directories, files in os.walk(self._at(directory)):
            directories[:] = sorted(name for name in directories if not _INACTIVE_CONFIG.search(name))
            for name in sorted(files):
                if not _INACTIVE_CONFIG.search(name):
                    yield self._name_of(Path(parent, name))

    def _read_settings(self, file: str) -> None:
        self._selection.settings += read_settings(self._at(file), file)

    def _follow_links(self) -> None:
        """Consider the targets of the symbolic links that lead out of the selected directories."""
        selection = self._selection
        for directory in sorted(selection.data_directories):
            for entry in walk_top(self._at(directory)):
                link = self._name_of(Path(entry.path))
                for target in self._existing([link] if entry.is_symlink() and os.path.exists(entry) else ()):
                    selection.links[link] = target
                    # A web application must not get other users' directories replicated by planting a link.
                    owners = (0, self._at(target).stat().st_uid)
                    if entry.stat(follow_symlinks=False).st_uid in owners or is_within(target, _SOFTWARE):
                        self._consider_mentioned(target)

    def _consider_mentioned(self, path: str) -> None:
        is_local = is_within(path, (*_VOLATILE, "/var/log", "/var/cache")) or path in _SHARED_DIRECTORIES
        if store := next((store for store in CERTIFICATE_STORES if is_within(path, (store,))), ""):
            self._add(store)
        elif not self._consider_data(path) and not is_local:
            self._selection.dependencies.add(path)

    def _exclude_machine_files(self) -> None:
        for directory in self._selection.directories & _MACHINE_FILES.keys():
            pattern, owner = _MACHINE_FILES[directory]
            if not any(name.startswith(owner) for name in self._evidence.names):
                self._selection.excluded.update(map(self._name_of, self._at(directory).glob(pattern)))

    def _is_named_after_service(self, path: str) -> bool:
        """Hyphens and underscores do not count, so that the package krb5-kdc has /etc/krb5kdc."""
        name, *names = (re.sub("[-_]", "", text) for text in (PurePosixPath(path).name, *self._evidence.names))
        return any(re.match(rf"{re.escape(known)}\d*($|\.)", name) for known in names)

    def _existing(self, paths: Iterable[str]) -> Iterator[str]:
        """Yield the real path of each existing path. For /a/b/c%d.log, which is found as /a/b/c, that is /a/b."""
        for path in dict.fromkeys(paths):
            candidates = [path, os.path.dirname(path.rstrip("/"))] if entry_below(path, _DATA_PARENTS) else [path]
            for candidate in candidates:
                if candidate.startswith("/") and os.path.exists(self._at(candidate)):
                    if (real := self._name_of(Path(os.path.realpath(self._at(candidate))))) != candidate:
                        self._selection.aliases.add(candidate)
                    yield real
                    break

    def _is_directory(self, path: str) -> bool:
        return self._at(path).is_dir()

    def _at(self, path: str) -> Path:
        return self._root / path.lstrip("/")

    def _name_of(self, file: Path) -> str:
        return str("/" / file.relative_to(self._root))


def entry_below(path: str, parents: Iterable[str]) -> str:
    """Return the part of a path that is directly below the first of the ``parents`` that contains it, or ""."""
    parent = next((parent for parent in parents if is_within(path, (parent,))), path)
    return "" if parent == path else f"{parent}/{path.removeprefix(f'{parent}/').partition('/')[0]}"
