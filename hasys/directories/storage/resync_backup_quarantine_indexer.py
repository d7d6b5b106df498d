"""Register the backup directories that resyncs have created in the node's quarantine index."""

import os
import threading
from collections.abc import Collection, Mapping
from functools import partial
from pathlib import Path

from hasys.config.state.quarantine import Origin, Quarantine
from hasys.directories.control_protocol import Settings
from hasys.directories.paths import METADATA_DIR
from hasys.directories.storage import shared_inodes
from hasys.model.coded_messages import msg

_BACKUP_PREFIX = "kept-"
_REASON = msg(
    "directory_replica.quarantine_reason", "a resync replaced files that hasys could not prove to exist on another node"
)
_FIRST_COPY_REASON = msg(
    "directory_replica.first_copy_reason", "the first copy replaced the files that this node had before"
)
_index_lock = threading.Lock()


def register_backups(settings: Settings, roots: Mapping[str, int], first_copy: Collection[Path] = ()) -> str:
    """Register each ``.hasys/kept-*`` directory that the index lacks. Return an error message, or an empty string.

    This includes those that a crash or an earlier release left, which may still share files with the replica.
    ``roots`` are the open directories by name, and ``first_copy`` are the backups of a replica's first resync.
    Call this in a thread.
    """
    quarantine = Quarantine(Path(settings.data_dir) / "quarantine")
    backups = []
    try:
        with _index_lock:
            for directory in settings.directories:
                origin = partial(Origin, "ReplicatedDirectory", settings.group, directory.name, directory.path)
                metadata = f"/proc/self/fd/{roots[directory.name]}/{METADATA_DIR}"
                for name in sorted(os.listdir(metadata)):
                    if name.startswith(_BACKUP_PREFIX):
                        path = Path(directory.path, METADATA_DIR, name)
                        source = origin(_FIRST_COPY_REASON, is_expected=True) if path in first_copy else origin(_REASON)
                        quarantine.register(source, path, covered_by=directory.path)
                        backups.append(os.fsencode(f"{metadata}/{name}"))
        for backup in backups:
            shared_inodes.separate(backup)
    except OSError as e:
        return str(e)
    return ""
