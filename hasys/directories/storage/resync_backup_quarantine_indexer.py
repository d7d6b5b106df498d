"""Register the backup directories that resyncs have created in the node's quarantine index."""

from __future__ import annotations

import os
import threading
from collections.abc import Mapping
from pathlib import Path

from hasys.directories.control_protocol import Settings
from hasys.directories.paths import METADATA_DIR
from hasys.model.coded_messages import msg
from hasys.util.quarantine import Origin, Quarantine

_BACKUP_PREFIX = "kept-"
_REASON = msg(
    "directory_replica.quarantine_reason", "a resync replaced files that hasys could not prove to exist on another node"
)
_index_lock = threading.Lock()


def register_backups(settings: Settings, roots: Mapping[str, int]) -> str:
    """Register each ``.hasys/kept-*`` directory that the index lacks. Return an error message, or an empty string.

    This includes those that a crash or an earlier release left. ``roots`` are the open directories by name. Call this
    in a thread.
    """
    quarantine = Quarantine(Path(settings.data_dir) / "quarantine")
    try:
        with _index_lock:
            for directory in settings.directories:
                origin = Origin("ReplicatedDirectory", settings.group, directory.name, directory.path, _REASON)
                for name in sorted(os.listdir(f"/proc/self/fd/{roots[directory.name]}/{METADATA_DIR}")):
                    if name.startswith(_BACKUP_PREFIX):
                        quarantine.register(origin, Path(directory.path, METADATA_DIR, name), covered_by=directory.path)
    except OSError as e:
        return str(e)
    return ""
