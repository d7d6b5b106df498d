"""Read and write the configuration files of this node. Every function blocks.

The agent runs as root in a directory that the server's user can change. It therefore reads only files that this user
could read too, and follows no link to a directory that root did not create.
"""

import os
import stat
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.configuration.file_set import (
    AUTO,
    HBA,
    IDENT,
    MAIN,
    ConfigFile,
    FileKind,
    FileSet,
    Layout,
    collect,
    read_settings_file,
)
from hasys.resources.postgresql.configuration.merging import MergeResult
from hasys.resources.postgresql.configuration.syntax import last_values, split_lines
from hasys.resources.postgresql.settings import ManagedConfig
from hasys.resources.read_budget import MAX_BYTES
from hasys.util import name_service
from hasys.util.files import open_regular, path_exists, read_limited, sync_directory

Stamp = tuple[int, ...] | None
"""The metadata of a file that changes with its content, or None if the file is missing."""
Announce = Callable[[Path], object]
"""A function that receives each path before it is accessed, so that the caller can name the one that hangs."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The configuration files of this node at one time."""

    file_set: FileSet
    node_text: str
    """The content of the file with this node's own overrides."""
    stamps: dict[Path, Stamp]
    """The state of every path on which the snapshot depends."""
    node_overrides: dict[str, str]
    values: dict[str, str]
    """The values that the user's files give to the server."""

    def is_current(self, announce: Announce = id) -> bool:
        """Return whether no file has changed since the snapshot was taken."""
        return all(_stamp(path, announce) == stamp for path, stamp in self.stamps.items())


def effective_lines(file_set: FileSet, node_text: str) -> list[str]:
    """Return the lines of the user's settings in the order in which the server reads them."""
    return [*file_set.lines, *split_lines(node_text), *file_set.auto_lines]


def layout_of(settings: ManagedConfig) -> Layout:
    cluster = settings.cluster
    top_level = {MAIN: cluster.config, AUTO: cluster.data / AUTO, HBA: cluster.hba, IDENT: cluster.ident}
    return Layout(top_level, (settings.persistent_file, settings.node_file))


def take_snapshot(settings: ManagedConfig, announce: Announce = id) -> Snapshot:
    source = DiskSource(settings, announce)
    file_set = collect(source.layout, source)
    node_file = read_settings_file(source.layout, source, settings.node_file.name, file_set)
    node_text = node_file.text if node_file is not None else ""
    stamps = source.stamps | {path: _stamp(path, announce) for path in file_set.external}
    overrides, values = last_values(split_lines(node_text)), last_values(effective_lines(file_set, node_text))
    return Snapshot(file_set, node_text, stamps, overrides, values)


def _stamp(path: Path, announce: Announce) -> Stamp:
    announce(path)
    try:
        status = path.stat()
    except OSError, ValueError:  # An include may contain a null character.
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


class DiskSource:
    """Reads this node's files without the lines that hasys has added, and records the state of each path."""

    def __init__(self, settings: ManagedConfig, announce: Announce = id) -> None:
        self._settings, self.layout, self._announce = settings, layout_of(settings), announce
        self._account = name_service.find_user(settings.cluster.user)
        self.stamps: dict[Path, Stamp] = {}

    def read(self, name: str, kind: FileKind) -> ConfigFile | None:
        path = self.layout.path_of(name)
        self.stamps[path] = _stamp(path, self._announce)
        try:
            with open_regular(path) as file:
                status = os.fstat(file.fileno())
                if not (stat.S_ISREG(status.st_mode) and self._may_read(status)):  # It may be a link to /dev/null.
                    return None
                text = read_limited(file, MAX_BYTES).decode("utf-8", "surrogateescape").replace("\r\n", "\n")
        except FileNotFoundError, NotADirectoryError, PermissionError, ValueError:
            return None
        text = self._settings.without_managed_lines(text)
        return ConfigFile(kind, text, status.st_mode & 0o666, status.st_uid == 0, status.st_gid == 0)

    def _may_read(self, status: os.stat_result) -> bool:
        account = self._account
        if status.st_uid == account.pw_uid or status.st_mode & stat.S_IROTH:
            return True
        return bool(status.st_mode & stat.S_IRGRP) and status.st_gid in name_service.list_groups(account)

    def list_directory(self, name: str) -> Sequence[str] | None:
        path = self.layout.path_of(name)
        self.stamps[path] = _stamp(path, self._announce)
        try:
            return [entry for entry in os.listdir(path) if not os.path.isdir(path / entry)]
        except FileNotFoundError, NotADirectoryError, PermissionError, ValueError:
            return None


def write_merged(settings: ManagedConfig, own: FileSet, merged: MergeResult) -> bool:
    """Make this node's files equal to ``merged``, and return whether any has changed.

    Each file is replaced atomically. Included files come first and removals last, so that the server can start after a
    power loss at any point. Raise ``OSError`` or ``PermanentError`` on failure.
    """
    layout, files = layout_of(settings), merged.file_set.files
    changed = [name for name, file in files.items() if name not in own.files or own.files[name].text != file.text]
    if not path_exists(settings.cluster.data / "PG_VERSION"):  # A clone needs an empty directory.
        changed = [name for name in changed if name != AUTO]
    included = [name for name in (*changed, *merged.removed) if name not in layout.top_level]
    _create_directories(settings, [*merged.file_set.directories, *map(os.path.dirname, included)])
    changed.reverse()  # A file was collected before those that it includes.
    for name in sorted(changed, key=lambda name: (name in own.files, name in layout.top_level)):
        path, file = layout.path_of(name), files[name]
        if not path_exists(path):
            write_file(path, file.text, settings.cluster.user, file.mode)
            if file.has_root_owner or file.has_root_group:
                os.lchown(path, 0 if file.has_root_owner else -1, 0 if file.has_root_group else -1)
        settings.replace_user_text(path, file.text)
    for name in merged.removed:
        layout.path_of(name).unlink(missing_ok=True)
        sync_directory(layout.path_of(name).parent)
    if path_exists(settings.persistent_file):  # A new file in conf.d may come after that of hasys.
        settings.ensure_included_last()
    return bool(changed or merged.removed)


def _create_directories(settings: ManagedConfig, names: Iterable[str]) -> None:
    account = name_service.find_user(settings.cluster.user)
    for name in names:
        path = settings.cluster.config.parent
        for part in Path(name).parts:
            path /= part
            if path.is_symlink() and path.lstat().st_uid != 0:
                raise PermanentError(
                    msg(
                        "postgresql.quarantine_symlink",
                        t"{path} is a symbolic link that root did not create; remove it",
                    )
                )
            if not path_exists(path):
                path.mkdir(mode=0o755)
                os.lchown(path, account.pw_uid, account.pw_gid)
                sync_directory(path.parent)
