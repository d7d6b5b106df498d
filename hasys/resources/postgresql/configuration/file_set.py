"""The set of a server's configuration files, and the traversal of their includes. The module does no I/O."""

import errno
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Protocol

from hasys.model.coded_messages import concat
from hasys.resources.postgresql.configuration.syntax import (
    INCLUDE_DIRECTIVES,
    Assignment,
    find_rule_includes,
    format_assignment,
    parse_assignment,
    split_lines,
)
from hasys.resources.read_budget import ReadBudget

MAIN, AUTO, HBA, IDENT = "postgresql.conf", "postgresql.auto.conf", "pg_hba.conf", "pg_ident.conf"
"""The names of the top-level files, whatever their paths. Other names are relative to the directory of the first."""
MAX_DEPTH = 10
"""The nesting of includes at which PostgreSQL reports an error."""
_LASTING_ERRORS = (errno.EFBIG, errno.EINVAL, errno.EISDIR, errno.ELOOP, errno.ENAMETOOLONG)
"""The errors that another attempt to read the same file would meet too."""


class FileKind(StrEnum):
    """The top-level file that a file belongs to. The values are stored."""

    SETTINGS = "settings"
    HBA = "hba"
    IDENT = "ident"


@dataclass(frozen=True, slots=True)
class ConfigFile:
    """One configuration file, without the lines that hasys adds. The field names are stored as JSON keys."""

    kind: FileKind
    text: str
    mode: int = 0o640
    has_root_owner: bool = False
    has_root_group: bool = False

    def __post_init__(self) -> None:
        # Adding and removing hasys's lines changes the blank lines at the end, which must not count as an edit.
        text = self.text.rstrip("\n")
        object.__setattr__(self, "text", text and f"{text}\n")


Files = Mapping[str, ConfigFile]


@dataclass(frozen=True, slots=True)
class Layout:
    """The locations of the configuration files on one node."""

    top_level: Mapping[str, Path]
    """The path of each top-level file."""
    unshared: Sequence[Path] = ()
    """The files that hasys itself includes, and that therefore belong to no set."""

    @property
    def directory(self) -> Path:
        return self.top_level[MAIN].parent

    def path_of(self, name: str) -> Path:
        return self.top_level.get(name, self.directory / name)

    def name_of(self, path: Path) -> str | None:
        """Return the name of an included file or directory, or None if it is outside the configuration directory."""
        return str(path.relative_to(self.directory)) if path.is_relative_to(self.directory) else None


class FileSource(Protocol):
    """The place from which a traversal reads."""

    def read(self, name: str, kind: FileKind) -> ConfigFile | None:
        """Return a file, or None if the server could not read it. Raise ``OSError`` if only hasys cannot."""

    def list_directory(self, name: str) -> Sequence[str] | None:
        """Return the entries of a directory, or None if the server could not read it."""


@dataclass(frozen=True, slots=True)
class MemorySource:
    """A source of files that have not been written yet."""

    files: Files

    def read(self, name: str, kind: FileKind) -> ConfigFile | None:
        return self.files.get(name)

    def list_directory(self, name: str) -> Sequence[str]:
        return [os.path.basename(file) for file in self.files if (os.path.dirname(file) or ".") == name]


@dataclass(slots=True)
class FileSet:
    """The files that a server reads."""

    files: dict[str, ConfigFile] = field(default_factory=dict)
    lines: list[str] = field(default_factory=list)
    """The lines of postgresql.conf with its includes expanded. An include that was not read has an absolute path."""
    directories: list[str] = field(default_factory=list)
    """The names of the included directories."""
    external: list[Path] = field(default_factory=list)
    """The includes that lie outside the configuration directory."""
    error: str = ""
    """The first file that exceeds a limit or is no regular file. The set is then incomplete, and must not be copied."""

    @contextmanager
    def noting_error(self) -> Iterator[None]:
        """End the block at such a file, and set :attr:`error`."""
        try:
            yield
        except OSError as e:
            if e.errno not in _LASTING_ERRORS:
                raise
            self.error = self.error or concat(e.filename, ": ", e.strerror)

    @property
    def auto_lines(self) -> list[str]:
        return split_lines(self.files[AUTO].text) if AUTO in self.files else []


def collect(layout: Layout, source: FileSource) -> FileSet:
    """Read the top-level files and everything that they include from within the configuration directory."""
    result = FileSet()
    for name, kind in ((MAIN, FileKind.SETTINGS), (HBA, FileKind.HBA), (IDENT, FileKind.IDENT)):
        with result.noting_error():
            _Traversal(layout, source, result).add_file(name, kind, ())
    if (auto := read_settings_file(layout, source, AUTO, result)) is not None:
        result.files[AUTO] = auto
    return result


def read_settings_file(layout: Layout, source: FileSource, name: str, result: FileSet) -> ConfigFile | None:
    """Return a file without following its includes. If it is unreadable, ``result`` gets the error."""
    return _Traversal(layout, source, result).read(name, FileKind.SETTINGS)


class _Traversal:
    """Reads one top-level file and its includes."""

    def __init__(self, layout: Layout, source: FileSource, result: FileSet) -> None:
        self._layout, self._source, self.result = layout, source, result
        self._budget = ReadBudget()

    def read(self, name: str, kind: FileKind) -> ConfigFile | None:
        with self.result.noting_error():
            if (file := self._source.read(name, kind)) is not None:
                self._budget.spend_on_text(self._layout.path_of(name), file.text)
            return file
        return None

    def add_file(self, name: str, kind: FileKind, parents: tuple[str, ...]) -> bool:
        """Add a file and its includes, and return whether it could be read. Raise ``OSError`` beyond the budget."""
        file = None if name in parents or len(parents) > MAX_DEPTH else self.read(name, kind)
        if file is None:
            return False
        self.result.files[name] = file
        lines = split_lines(file.text)
        if kind is not FileKind.SETTINGS:  # Many rules may refer to the same list of names.
            for include in dict.fromkeys(include for line in lines for include in find_rule_includes(line)):
                self._add_include(include, kind, (*parents, name))
            return True
        for line in lines:
            if (assignment := parse_assignment(line)) is not None and assignment.name in INCLUDE_DIRECTIVES:
                self._add_include(assignment, kind, (*parents, name))
            else:
                self.result.lines.append(line)
        return True

    def _add_include(self, include: Assignment, kind: FileKind, parents: tuple[str, ...]) -> None:
        self._budget.spend(self._layout.path_of(parents[-1]), includes=1)
        path = Path(os.path.normpath(self._layout.path_of(parents[-1]).parent / include.value))
        if path in self._layout.unshared:
            return
        name = self._layout.name_of(path)
        if name is None:
            self.result.external.append(path)
        elif include.name != "include_dir":
            if self.add_file(name, kind, parents):
                return
        elif (entries := self._source.list_directory(name)) is not None:
            self._budget.spend(path, lines=len(entries))
            self.result.directories.append(name)
            for entry in sorted(entries):
                if entry.endswith(".conf") and not entry.startswith("."):
                    self._add_include(Assignment("include", str(path / entry)), kind, parents)
            return
        if kind is FileKind.SETTINGS:  # A check of the lines then reads the file, or reports why it cannot.
            self.result.lines.append(format_assignment(include.name, str(path)))
