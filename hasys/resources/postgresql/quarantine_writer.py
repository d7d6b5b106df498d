"""Write the data of a stopped replica to the quarantine of this node.

Entries are stored in ``<data directory>.quarantine``. Every method blocks, and raises ``PermanentError`` if the data
does not fit.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from hasys.config.state.quarantine import NoSpace, Origin, Quarantine, check_space, copy_tree, disk_usage, has_space
from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import data_copy_for_admin_inspection, data_directories, partial_copy
from hasys.resources.postgresql.atomic_file_io import write_file
from hasys.resources.postgresql.divergence import WalSpan
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.util.files import path_exists, sync_directory


@dataclass(frozen=True, slots=True)
class QuarantineWriter:
    """The writer of quarantine entries for one replica."""

    quarantine: Quarantine
    cluster: PostgresCluster
    group: str
    resource: str
    is_expected: bool = False
    """Whether the data is from before this node became a replica."""

    def save_database_cluster(self, reason: str, timeline: int | None = None, *, link: bool = False) -> None:
        """Save a copy of the whole cluster that can be started.

        With ``link``, files are hard-linked where possible, and the caller must remove the originals unchanged.
        """
        size = data_copy_for_admin_inspection.required_space(self.cluster, self._parent if link else None)
        with self._new_entry(self.cluster.data, reason, size) as location:
            data_copy_for_admin_inspection.create(self.cluster, location, timeline, link=link)

    def save_diverged_cluster(self, reason: str, spans: Sequence[WalSpan]) -> None:
        """Save a cluster that differs from the primary's history only by ``spans``: whole if it fits, else in part."""
        fits = has_space(self._parent, data_copy_for_admin_inspection.required_space(self.cluster))
        if fits or (copy := partial_copy.plan(self.cluster, spans, self._parent)) is None:
            self.save_database_cluster(reason, spans[-1].timeline)
            return
        if copy.pages:
            reason = msg(
                "postgresql.quarantine_partial",
                t"{reason}; for lack of space, the largest tables have only their changed pages",
            )
        with self._new_entry(self.cluster.data, reason, copy.size) as location:
            copy.create(location)

    def check_space_for_links(self) -> None:
        """Raise ``NoSpace`` if :meth:`save_database_cluster` with ``link`` would not fit."""
        size = data_copy_for_admin_inspection.required_space(self.cluster, self._parent)
        check_space(self._parent, size, str(self.cluster.data))

    def save_wal(self, reason: str, names: Sequence[str], instructions: str) -> None:
        """Save copies of these files from ``pg_wal``, with ``instructions`` as their README."""
        wal = self.cluster.data / "pg_wal"
        with self._new_entry(wal, reason, sum(disk_usage(wal / name) for name in names)) as location:
            data_directories.ensure_private_dir(location / "wal", self.cluster.user)
            for name in names:
                copy_tree(wal / name, location / "wal" / name)
            write_file(location / "README", instructions, self.cluster.user, 0o644)

    def save_files(self, reason: str, files: Sequence[Path]) -> None:
        """Save copies of files and directories from the top level of the data directory."""
        with self._new_entry(self.cluster.data, reason, sum(map(disk_usage, files))) as location:
            data_directories.ensure_private_dir(location / "files", self.cluster.user)
            for file in files:
                copy_tree(file, location / "files" / file.name)

    def move_relation_files(self, reason: str, files: Sequence[Path], instructions: str) -> None:
        """Take files out of the data directory and its tablespaces. Only those on another file system need space."""
        device = (self._parent if path_exists(self._parent) else self._parent.parent).stat().st_dev
        size = sum(disk_usage(file) for file in files if file.stat().st_dev != device)
        with self._new_entry(self.cluster.data, reason, size) as location:
            for file in files:
                target = location / "files" / file.relative_to(self.cluster.data)
                for directory in reversed(target.relative_to(location).parents[:-1]):
                    data_directories.ensure_private_dir(location / directory, self.cluster.user)
                try:
                    os.link(file, target, follow_symlinks=False)
                except OSError:  # Even one file system can be mounted twice.
                    copy_tree(file, target)
            for parent, _, _ in os.walk(location):
                sync_directory(Path(parent))
            write_file(location / "README", instructions, self.cluster.user, 0o644)
        for file in files:  # pg_rewind would write into the linked files.
            file.unlink()

    def save_texts(self, path: Path, reason: str, texts: Mapping[str, str]) -> None:
        """Save the content of configuration files, under their names relative to the directory ``path``."""
        with self._new_entry(path, reason, sum(map(len, texts.values()))) as location:
            for name, text in texts.items():
                file = location / "files" / name
                for directory in reversed(file.relative_to(location).parents[:-1]):
                    data_directories.ensure_private_dir(location / directory, self.cluster.user)
                write_file(file, text, self.cluster.user)

    @property
    def _parent(self) -> Path:
        return self.cluster.data.with_name(f"{self.cluster.data.name}.quarantine")

    @contextmanager
    def _new_entry(self, path: Path, reason: str, size: int) -> Iterator[Path]:
        """Yield the empty directory of a new entry, which is complete when the block ends without an error."""
        origin = Origin("PostgreSQL", self.group, self.resource, str(path), reason, self.is_expected)
        parent = self._parent
        if parent.is_symlink() and parent.lstat().st_uid != 0:
            raise PermanentError(
                msg(
                    "postgresql.quarantine_symlink",
                    "{path} is a symbolic link that root did not create; remove it",
                    path=parent,
                )
            )
        # The replica is changed only after its entry is complete, so an interrupted entry holds no unique data.
        for existing in self.quarantine.entries():
            if not existing.complete and existing.location.parent == parent:
                self.quarantine.delete(existing)
        try:
            entry = self.quarantine.begin(origin, parent, size)
        except NoSpace as error:
            raise PermanentError(str(error)) from None
        try:
            yield entry.location
        except OSError:
            self.quarantine.delete(entry)
            raise
        for directory in (parent, entry.location):  # The server's user must be able to reach the data.
            directory.chmod(0o755)
        self.quarantine.mark_entry_complete(entry)
