"""Move the instance of the new version to the quarantine after a rollback. It has the writes since the upgrade."""

import logging
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from hasys.config.state.quarantine import NoSpace, Origin
from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import data_copy_for_admin_inspection, data_directories
from hasys.resources.postgresql.program_directories import find_bin_dir
from hasys.resources.postgresql.quarantine_writer import QuarantineWriter
from hasys.resources.postgresql.restore.staging_area import version_directories
from hasys.resources.postgresql.upgrade import locations
from hasys.resources.postgresql.upgrade.marker import UpgradeMarker
from hasys.util.files import path_exists

log = logging.getLogger(__name__)


def quarantine_new_instance(writer: QuarantineWriter, state: UpgradeMarker) -> None:
    """Move the stopped instance into an entry that an administrator can start. Raise ``PermanentError`` or ``OSError``.

    Only what lies on another file system than the data directory is copied.
    """
    new, quarantine = state.new, writer.quarantine
    reason = msg("major_upgrade.quarantine_reason", t"the upgrade to PostgreSQL {new.version} was rolled back")
    origin = Origin("PostgreSQL", writer.group, writer.resource, str(new.data), reason)
    parent = locations.beside(new.data, "quarantine")
    if parent.is_symlink() and parent.lstat().st_uid != 0:
        raise PermanentError(
            msg(
                "postgresql.quarantine_symlink",
                "{path} is a symbolic link that root did not create; remove it",
                path=parent,
            )
        )
    was_interrupted = any(not e.complete and e.location.parent == parent for e in quarantine.entries())
    if path_exists(new.data) or was_interrupted:
        try:
            quarantine.move(origin, _sources(state), parent)
        except NoSpace as error:
            raise PermanentError(str(error)) from None
    for entry in quarantine.entries():
        if entry.origin == origin and not path_exists(entry.location / "README"):
            _make_startable(writer, state, entry.location)
    if new.config_dir != new.data:
        with suppress(OSError):  # Debian's tools list a version as long as its directory exists.
            new.config_dir.parent.rmdir()


def _sources(state: UpgradeMarker) -> dict[str, Path]:
    """Return the files of the new instance by their names in the entry. The data directory is moved last."""
    new = state.new
    tablespaces = locations.tablespace_dirs(new.data)
    # An interrupted clone may not have created its links yet.
    tablespaces |= {
        f"unlinked-{n}": path for n, path in enumerate(state.tablespaces) if path not in tablespaces.values()
    }
    sources = {
        f"tablespace-{oid}/{directory.name}": directory
        for oid, tablespace in tablespaces.items()
        for directory in version_directories(tablespace, new.version)
    }
    sources |= locations.state_files(new.data) | {"hasys-logs": locations.beside(new.data, "hasys-logs")}
    if new.wal is not None:
        sources["wal"] = new.wal
    if new.config_dir != new.data:
        sources["config"] = new.config_dir
    return {**sources, "data": new.data}


def _make_startable(writer: QuarantineWriter, state: UpgradeMarker, location: Path) -> None:
    """Give the entry its own settings and instructions. A failure must not prevent the rollback."""
    old = writer.cluster
    try:
        for directory in (location.parent, location):  # The server's user must be able to reach the data.
            directory.chmod(0o755)
        for directory in location.glob("tablespace-*"):
            data_directories.ensure_private_dir(directory, old.user)
        moved = replace(old, version=state.new.version, bin_dir=find_bin_dir(state.new.version), data=location / "data")
        data_copy_for_admin_inspection.make_standalone(moved, location, None, state.new.data)
    except (OSError, PermanentError) as e:
        log.warning("%s has the data of %s, but is not ready to be started: %s", location, state.new.name, e)
