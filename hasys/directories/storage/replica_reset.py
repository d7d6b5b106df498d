"""Make a stopped replica forget what it knows about its files, so that the next resync compares all of them.

The files themselves stay in place. The resync replaces each one that differs from the primary's and quarantines the old
version, so a rebuild needs space only for the differences.
"""

import os
from contextlib import ExitStack
from pathlib import Path

from hasys.config.state.quarantine import Origin, Quarantine
from hasys.directories.control_protocol import Settings
from hasys.directories.paths import METADATA_DIR
from hasys.directories.storage import layout, standby_read_only_mount
from hasys.directories.storage.local_replica import incarnation_tracker_for, remove_marker, serial_file_for
from hasys.directories.storage.metadata_file import read_stored_metadata
from hasys.model.coded_messages import msg
from hasys.util.files import is_directory, path_exists, sync_directory

_REASON = msg("replica_rebuild.metadata_reason", "a rebuild replaced the unusable metadata of the replica")
_REUSABLE_PREFIXES = ("kept-", "whole-", "gone-", "aside", "spare", "snapshot", "drill")
"""The entries of the metadata directory that hold files, which the next resync handles as usual, or clones."""


def reset_replica(settings: Settings, run_dir: Path) -> None:
    """Force a full resync that quarantines every differing file. No worker may be running.

    Metadata that belongs to another group, is outdated or cannot be read is quarantined.
    Raises ``Refused`` or ``OSError``.
    """
    with ExitStack() as stack:
        roots = {}
        for directory in settings.directories:
            standby_read_only_mount.unmount(directory.path, fail_if_busy=True, keep_view=True)
            standby_read_only_mount.check_replicable(directory.path)
            roots[directory.name], _ = standby_read_only_mount.open_underlying_directory(directory.path)
            stack.callback(os.close, roots[directory.name])
        incarnation_tracker_for(run_dir, settings.group).end()
        has_metadata, serials = False, serial_file_for(Path(settings.data_dir), settings.group).serials
        for directory in settings.directories:
            metadata_dir = Path(f"/proc/self/fd/{roots[directory.name]}", METADATA_DIR)
            if not is_directory(metadata_dir):
                continue
            metadata = read_stored_metadata(metadata_dir, serials.metadata)
            if metadata is not None and metadata.identity == settings.identity:
                has_metadata = True
                layout.invalidate_layout(metadata_dir / "shape")
                (metadata_dir / "round").unlink(missing_ok=True)  # This batch would declare the replica consistent.
            elif path_exists(metadata_dir / "notes"):
                origin = Origin("ReplicatedDirectory", settings.group, directory.name, directory.path, _REASON)
                _quarantine_metadata(metadata_dir, origin, Quarantine(Path(settings.data_dir) / "quarantine"))
            sync_directory(metadata_dir)
    if not has_metadata:  # The administrator has confirmed that the disk is new.
        remove_marker(Path(settings.data_dir), settings.group)


def _quarantine_metadata(metadata_dir: Path, origin: Origin, quarantine: Quarantine) -> None:
    target = metadata_dir / f"kept-metadata-{os.urandom(4).hex()}"
    entries = [entry for entry in metadata_dir.iterdir() if not entry.name.startswith(_REUSABLE_PREFIXES)]
    target.mkdir(mode=0o700)
    for entry in sorted(entries, key=lambda entry: entry.name == "notes"):  # Until it moves, no worker uses the rest.
        entry.rename(target / entry.name)
    sync_directory(target)
    quarantine.register(origin, Path(origin.path, METADATA_DIR, target.name), covered_by=origin.path)
