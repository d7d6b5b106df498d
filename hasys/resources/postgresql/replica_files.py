"""Empty the directories of a stopped replica before they receive other data. Every function blocks on the disk."""

import os
import re
import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError, TemporaryError
from hasys.resources.postgresql import config_preservation, control_data, data_directories, log_preservation
from hasys.resources.postgresql.control_data import ReplicaMarker, ReplicaMarkerKind
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, query_setting
from hasys.util.files import is_directory

_WAL_FILES = re.compile(r"\.?[0-9A-F]{8}.*|archive_status|summaries|xlogtemp\..*|RECOVERY(XLOG|HISTORY)")


def find_wal_directory(cluster: PostgresCluster) -> Path | None:
    """Return the replica's WAL directory if that lies outside the data directory."""
    link, recorded = cluster.data / "pg_wal", control_data.read_marker(cluster).wal
    return link.resolve() if link.is_symlink() else Path(recorded) if recorded else None


def check_removable(cluster: PostgresCluster, required: Sequence[str]) -> None:
    """Raise ``PermanentError`` if the WAL directory or one of the tablespaces ``required`` holds foreign files."""
    wal = find_wal_directory(cluster)
    # A tablespace directory can also hold a cluster of another version, and a WAL disk can hold an archive.
    version_dir = _version_directory_pattern(cluster)
    patterns = {**{Path(tablespace): version_dir for tablespace in required}, **({wal: _WAL_FILES} if wal else {})}
    for directory, pattern in patterns.items():
        for path in sorted(directory.glob("*")):
            if not pattern.fullmatch(path.name) and not (is_directory(path) and not any(path.iterdir())):
                raise PermanentError(
                    msg(
                        "postgresql.clone_target_not_empty",
                        t"{path} is not part of this replica, and a base backup requires {directory} to be "
                        t"empty; move it elsewhere",
                    )
                )


def remove(cluster: PostgresCluster, owned: Sequence[str], required: Sequence[str]) -> Path | None:
    """Remove the files of this replica, and return its WAL directory if that lies outside the data directory.

    ``owned`` are all of its tablespace directories, and ``required`` are those that must be empty. The directories
    themselves stay, because they may be mount points. ``PermanentError`` is raised only before anything is removed.
    """
    check_removable(cluster, required)
    wal, version_dir = find_wal_directory(cluster), _version_directory_pattern(cluster)
    config_preservation.save(cluster)
    control_data.write_marker(
        cluster, ReplicaMarker(ReplicaMarkerKind.COPYING, spaces=tuple(owned), wal=str(wal or ""))
    )
    save_logs(cluster)
    for path in (
        path for tablespace in owned for path in Path(tablespace).glob("*") if version_dir.fullmatch(path.name)
    ):
        shutil.rmtree(path)
    for directory in (*map(Path, required), *([wal] if wal else []), cluster.data):
        _empty_directory(directory)
        data_directories.ensure_private_dir(directory, cluster.user)
    return wal


def save_logs(cluster: PostgresCluster) -> None:
    """Move this node's server logs out of the data directory, which is about to be replaced."""
    configured = ""
    with suppress(PermanentError, TemporaryError):  # An empty data directory has neither settings nor logs.
        configured = query_setting(cluster, "log_directory")
    log_preservation.save(cluster.data, configured)


def _version_directory_pattern(cluster: PostgresCluster) -> re.Pattern[str]:
    return re.compile(rf"PG_{cluster.version}_\d+")


def _empty_directory(directory: Path) -> None:
    for entry in os.scandir(directory) if is_directory(directory) else ():
        if entry.is_dir(follow_symlinks=False):
            shutil.rmtree(entry.path)
        else:
            os.unlink(entry.path)
