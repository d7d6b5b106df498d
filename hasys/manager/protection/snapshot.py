"""Copy this node's replica of the manager's data into the private directory of the standby service.

The copy is made by root before each start of that service, because the service's user cannot read the replica. Both
directories belong to unprivileged users, so no symbolic link in them is followed.
"""

import logging
import os
import shutil
import sqlite3
import stat
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from hasys.util.files import signature

log = logging.getLogger("hasys.manager")

STANDBY_DIRECTORY = Path("/var/lib/private/hasys-manager-standby")
MAX_AGE_SECONDS = 7 * 86400.0
"""An older replica is not served, because it may contain accounts and passwords that have been revoked since."""
_DATABASE_FILES = ("manager.db", "manager.db-wal")
_STANDBY_FILES = ("page.crt", "page.key", "notifications.key")
_SKIPPED = (".hasys", "manager.db-shm")
_ATTEMPTS = 5


@dataclass(frozen=True, slots=True)
class StandbyDirectory:
    """The layout of the standby service's state directory."""

    path: Path = STANDBY_DIRECTORY

    @property
    def snapshot(self) -> Path:
        return self.path / "snapshot"

    @property
    def emergency_flag(self) -> Path:
        """The file with which the standby requests that the service's next start is an emergency instance."""
        return self.path / "emergency"

    @property
    def retired_flag(self) -> Path:
        """The file that prevents emergency instances, because the manager's group no longer exists."""
        return self.path / "retired"

    @property
    def audit_spool(self) -> Path:
        """The audit entries of emergency instances that the manager has yet to receive, one JSON array per line."""
        return self.path / "audit.jsonl"

    @property
    def certificate(self) -> tuple[Path, Path]:
        return self.snapshot / "page.crt", self.snapshot / "page.key"

    @property
    def user_certificate(self) -> tuple[Path, Path]:
        """The copies of the certificate and the key that the user gave to ``hasys manager install``."""
        return self.path / "tls/page.crt", self.path / "tls/page.key"


def take_snapshot(replica: Path, standby: StandbyDirectory) -> None:
    """Replace the snapshot. It includes the database only if an emergency instance was requested."""
    owner, is_complete = standby.path.stat(), os.path.lexists(standby.emergency_flag)
    for _ in range(_ATTEMPTS):  # The replica still changes if the manager runs but is unreachable from this node.
        _create_empty_directory(standby.snapshot, owner)
        try:
            before = [signature(replica / name) for name in _DATABASE_FILES]
            _copy_tree(replica, standby.snapshot, owner, is_complete=is_complete)
            if not is_complete or before == [signature(replica / name) for name in _DATABASE_FILES]:
                return
        except OSError as error:
            log.warning("cannot copy %s: %s", replica, error)
    _create_empty_directory(standby.snapshot, owner)


def copy_user_certificate(files: tuple[Path, Path], standby: StandbyDirectory) -> None:
    """Copy a certificate and its key, which only root may be able to read, for the user of the standby service."""
    owner = standby.path.stat()
    _create_empty_directory(standby.user_certificate[0].parent, owner)
    for source, target in zip(files, standby.user_certificate, strict=True):
        _copy_file(None, str(source.resolve()), target, owner)


def verify_snapshot(standby: StandbyDirectory, now: float) -> float | None:
    """Return when the manager last wrote to the snapshot's database, or log why it is unusable and return None."""
    files = [file for name in _DATABASE_FILES if (file := standby.snapshot / name).exists()]
    if not files or not all((standby.snapshot / name).exists() for name in ("manager.db", "notifications.key")):
        log.error("no emergency instance: this node has no complete replica of the manager's data")
        return None
    written = max(file.stat().st_mtime for file in files)
    if now - written > MAX_AGE_SECONDS:
        log.error("no emergency instance: this node's replica is %.0f days old", (now - written) / 86400)
        return None
    try:
        with closing(sqlite3.connect(files[0])) as connection:
            (result,) = connection.execute("PRAGMA quick_check(1)").fetchone()
    except sqlite3.Error as error:
        result = str(error)
    if result != "ok":  # The node lost contact during a resync.
        log.error("no emergency instance: this node's replica is inconsistent: %s", result)
        return None
    return written


def _create_empty_directory(path: Path, owner: os.stat_result) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    path.unlink(missing_ok=True)
    path.mkdir(mode=0o700)
    os.chown(path, owner.st_uid, owner.st_gid)


def _copy_tree(source: Path, target: Path, owner: os.stat_result, *, is_complete: bool) -> None:
    for directory, subdirectories, names, descriptor in os.fwalk(source):
        subdirectories[:] = [name for name in subdirectories if is_complete and name not in _SKIPPED]
        destination = target / Path(directory).relative_to(source)
        _create_empty_directory(destination, owner)
        for name in names:
            if name not in _SKIPPED and (is_complete or name in _STANDBY_FILES):
                _copy_file(descriptor, name, destination / name, owner)


def _copy_file(directory: int | None, name: str, target: Path, owner: os.stat_result) -> None:
    if not stat.S_ISREG(os.stat(name, dir_fd=directory, follow_symlinks=False).st_mode):
        return
    with open(os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=directory), "rb") as source:
        status = os.fstat(source.fileno())
        with target.open("xb") as copy:
            os.fchmod(copy.fileno(), 0o600)
            os.fchown(copy.fileno(), owner.st_uid, owner.st_gid)
            shutil.copyfileobj(source, copy)
    os.utime(target, ns=(status.st_atime_ns, status.st_mtime_ns))
