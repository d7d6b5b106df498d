"""The directory next to the data directory in which a backup is recovered, and the journal of a restore.

Every method blocks on the disk.
"""

import os
import shutil
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from urllib.parse import quote, unquote

from hasys.config.state import records
from hasys.model.coded_messages import msg
from hasys.model.postgresql_restore import RecoveryResult, RecoveryTarget
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql.data_directories import ensure_private_dir
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.util import dataclass_json
from hasys.util.files import is_directory, path_exists


class RestorePhase(StrEnum):
    """The progress of a restore that an administrator has confirmed. The values are stored on disk."""

    COMMITTED = "Committed"
    """The next start of the group on this node installs the staged data, unless it starts elsewhere first."""
    QUARANTINING = "Quarantining"
    """The store has accepted the replacement. From here on, the restore is always completed."""
    INSTALLING = "Installing"
    """The previous data is in the quarantine, and the data directory is being replaced."""


@dataclass(frozen=True, slots=True)
class RestoreJournal:
    """The state of a restore that survives a power loss. The field names are its JSON keys."""

    phase: str
    target: RecoveryTarget
    result: RecoveryResult
    epoch: int
    """The epoch in the replica record when the journal was written. It changes whenever a primary is opened."""
    known_entries: tuple[str, ...] = ()
    """The quarantine entries that existed before the phase ``Quarantining``."""

    @property
    def is_irreversible(self) -> bool:
        return self.phase in (RestorePhase.QUARANTINING, RestorePhase.INSTALLING)


@dataclass(frozen=True, slots=True)
class StagingArea:
    """The directory ``<data directory>.hasys-<purpose>``, which may be a link that root created."""

    cluster: PostgresCluster
    purpose: str

    @property
    def root(self) -> Path:
        return self.cluster.data.with_name(f"{self.cluster.data.name}.hasys-{self.purpose}")

    @property
    def data(self) -> Path:
        """The staged data directory."""
        return self.root / "data"

    @property
    def wal(self) -> Path:
        """The directory for copies of the replica's WAL files that the archive lacks."""
        return self.root / "wal"

    @property
    def work(self) -> Path:
        """The directory for the configuration of the recovery."""
        return self.root / "work"

    def create(self) -> None:
        """Create the directories. Raise ``PermanentError`` if the area is an untrusted link."""
        self._check_link()
        self.root.mkdir(exist_ok=True)
        self.root.chmod(0o755)
        for directory in (self.data, self.wal, self.work):
            ensure_private_dir(directory, self.cluster.user)

    def tablespaces(self) -> dict[Path, Path]:
        """Return the staged directory that stands in for each tablespace location."""
        return {Path(unquote(path.name)): path for path in sorted(self.root.glob("tablespaces/*"))}

    def add_tablespaces(self, locations: Iterable[Path]) -> None:
        """Create staged directories for these tablespace locations, and the locations themselves if they are absent."""
        for location in locations:
            ensure_private_dir(self.root / "tablespaces" / quote(str(location), safe=""), self.cluster.user)
            (self.root / "tablespaces").chmod(0o755)
            if not path_exists(location):
                ensure_private_dir(location, self.cluster.user)

    def read_journal(self) -> RestoreJournal | None:
        """Return the journal, or None if no restore is committed. Raise ``PermanentError`` if it is damaged."""
        try:
            journal = records.read(self._journal_file, dataclass_json.parser(RestoreJournal), records.IfRemoved.REFUSE)
        except records.Damaged as e:
            raise PermanentError(
                msg(
                    "postgresql_restore.journal_damaged",
                    "cannot read {path}: {error}; remove it and repeat the restore",
                    path=self._journal_file,
                    error=e,
                )
            ) from None
        if journal is not None:
            self._check_link()
        return journal

    def write_journal(self, journal: RestoreJournal | None) -> None:
        """Durably replace or remove the journal."""
        if journal is not None:
            records.write(self._journal_file, dataclass_json.encode(journal))
        else:
            records.remove(self._journal_file)

    def remove(self) -> None:
        """Delete everything that was staged. A link or a mount point that an administrator created stays."""
        if not is_directory(self.root):
            return
        self._check_link()
        self.write_journal(None)
        # The replay of CREATE TABLESPACE writes to the real location if that was unused when the recovery began.
        for location in set(tablespace_locations(self.data)) - {
            *self.tablespaces(),
            *tablespace_locations(self.cluster.data),
        }:
            for directory in version_directories(location, self.cluster.version):
                shutil.rmtree(directory)
        for name in ("data", "wal", "work", "tablespaces"):
            if path_exists(self.root / name):
                shutil.rmtree(self.root / name)
        if not (self.root.is_symlink() or self.root.is_mount() or any(self.root.iterdir())):
            self.root.rmdir()

    @property
    def _journal_file(self) -> Path:
        return self.root / "journal.json"

    def _check_link(self) -> None:
        if self.root.is_symlink() and self.root.lstat().st_uid != 0:
            raise PermanentError(
                msg(
                    "postgresql.quarantine_symlink",
                    "{path} is a symbolic link that root did not create; remove it",
                    path=self.root,
                )
            )


def tablespace_locations(data: Path) -> list[Path]:
    """Return the directories to which the tablespace links of a data directory lead."""
    return [Path(os.path.realpath(link)) for link in sorted(data.glob("pg_tblspc/*")) if link.is_symlink()]


def version_directories(location: Path, version: int) -> list[Path]:
    """Return what belongs to a PostgreSQL version in a tablespace location, which other versions may share."""
    return sorted(location.glob(f"PG_{version}_*"))
