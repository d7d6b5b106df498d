"""Register the backup directories that resyncs have created in the node's quarantine index."""

from __future__ import annotations

import os
import threading
from collections.abc import Mapping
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
_index_lock = threading.Lock()


def register_backups(settings: Settings, roots: Mapping[str, int]) -> str:
    """Register each ``.hasys/kept-*`` directory that the index lacks. Return an error message, or an empty string.

    This includes those that a crash or an earlier release left, which may still share files with the replica.
    ``roots`` are the open directories by name. Call this in a thread.
    """
    quarantine = Quarantine(Path(settings.data_dir) / "quarantine")
    backups = []
    try:
        with _index_lock:
            for directory in settings.directories:
                origin = Origin("ReplicatedDirectory", settings.group, directory.name, directory.path, _REASON)
                metadata = f"/proc/self/fd/{roots[directory.name]}/{METADATA_DIR}"
                for name in sorted(os.listdir(metadata)):
                    if name.startswith(_BACKUP_PREFIX):
                        quarantine.register(origin, Path(directory.path, METADATA_DIR, name), covered_by=directory.path)
                        backups.append(os.fsencode(f"{metadata}/{name}"))
        for backup in backups:
            shared_inodes.separate(backup)
    except OSError as e:
        return str(e)
    return ""
