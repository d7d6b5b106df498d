"""Remove the ``.hasys`` directories of a replica whose group has been deleted.

Nothing hides them any more, and they can disturb the service. MariaDB, for example, lists every subdirectory as a
database, and then fails to dump all databases.
"""

from collections.abc import Sequence
from pathlib import Path

from hasys.config.state.quarantine import Origin, Quarantine
from hasys.directories.clone import location as clones
from hasys.directories.fs.removal import remove_tree
from hasys.directories.paths import METADATA_DIR
from hasys.directories.storage.local_replica import remove_marker
from hasys.directories.storage.standby_read_only_mount import is_write_protected
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.files import is_directory, sync_directory

_DATA_PREFIXES = ("kept-", "whole-", "aside")
"""The entries that hold the user's files: the backups of resyncs, and the files that an unfinished resync displaced."""
_REASON = msg(
    "directory_replica.quarantine_reason", "a resync replaced files that hasys could not prove to exist on another node"
)


def remove_metadata(
    data_dir: Path, node: str, group: str, paths: Sequence[str], *, keeps_replica: bool = False
) -> None:
    """Make ``paths`` directories that were never replicated. The call can be repeated after an interruption.

    Quarantined files move to ``PATH.quarantine``. With ``keeps_replica``, the group still has other directories.
    Raises ``Refused`` or ``OSError``.
    """
    if path := next(filter(is_write_protected, paths), ""):
        raise not_released_error(path, node)
    clones.remove_clones(paths)  # This waits for a backup that still reads them.
    quarantine = Quarantine(data_dir / "quarantine")
    directories = [Path(path, METADATA_DIR) for path in paths]
    directories = [directory for directory in directories if is_directory(directory) and not directory.is_symlink()]
    for directory in directories:  # All moves come first, so that a lack of space leaves the metadata intact.
        _move_quarantined_files(directory, group, quarantine)
    for directory in directories:
        (directory / "notes").unlink(missing_ok=True)  # Without it, no worker trusts what a crash leaves of the rest.
        remove_tree(str(directory))
        sync_directory(directory.parent)
    if not keeps_replica:  # A later group of this name would otherwise wait for a disk with the replica.
        remove_marker(data_dir, group)


def not_released_error(name: str, node: str) -> Refused:
    return Refused(msg("unprotect.not_released_on", t"the agent has not released {name}; see 'hasys node logs {node}'"))


def _move_quarantined_files(metadata_dir: Path, group: str, quarantine: Quarantine) -> None:
    root = metadata_dir.parent
    listed = {entry.location: entry for entry in quarantine.entries()}
    unlisted = Origin("ReplicatedDirectory", group, root.name, str(root), _REASON)
    for backup in sorted(entry for entry in metadata_dir.iterdir() if entry.name.startswith(_DATA_PREFIXES)):
        if files := {file.name: file for file in backup.iterdir()}:
            previous = listed.get(backup)
            origin = previous.origin if previous else unlisted
            quarantine.move(origin, files, root.with_name(f"{root.name}.quarantine"), previous)
        quarantine.forget_entry_keeping_data(backup)
