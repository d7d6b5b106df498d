"""Room for a copy: the directories of its tablespaces, which are at the same place on every node, and enough space."""

from __future__ import annotations

import os
import pwd
import shutil
from collections.abc import Iterable
from pathlib import Path

from hasys.postgresql import disk
from hasys.postgresql.cluster import PostgresCluster
from hasys.resources.port import PermanentError

MIN_FREE_BYTES = 1 << 25
"""Bytes without which a server ends soon: two files of its log."""
CLONE_HEADROOM_BYTES = 1 << 26
"""Bytes that are left beside a new copy, at least."""


def check_clone_target(cluster: PostgresCluster, tablespaces: Iterable[str], required_bytes: int) -> tuple[str, ...]:
    """The directories that belong to this copy, and may be emptied for a new one of ``required_bytes`` bytes with tablespaces
    at ``tablespaces``. Raises ``PermanentError`` if one of those holds anything else, or if the new copy has no room."""
    links = [str(link.resolve()) for link in (cluster.data / "pg_tblspc").glob("*") if link.is_symlink()]
    owned = dict.fromkeys([*links, *disk.read_marker(cluster).spaces])
    for directory in tablespaces:
        if directory not in owned and _list_entries(Path(directory)):
            raise PermanentError(
                f"{directory} is not empty, and the primary has a tablespace there: move away what is in it"
            )
        owned[directory] = None
    _check_free_space(cluster, owned, required_bytes)
    return tuple(owned)


def _check_free_space(cluster: PostgresCluster, tablespaces: Iterable[str], required_bytes: int) -> None:
    """Where everything is on one disk: with several, PostgreSQL finds out."""
    existing = [directory for directory in (cluster.data, *map(Path, tablespaces)) if directory.exists()]
    if not existing or len({directory.stat().st_dev for directory in existing}) > 1:
        return
    available = shutil.disk_usage(existing[0]).free + sum(map(_allocated_bytes, existing))
    if available < required_bytes + CLONE_HEADROOM_BYTES:
        raise PermanentError(
            f"a copy needs {required_bytes >> 20} MB, and {existing[0]} has room for {available >> 20} MB: nothing was removed"
        )


def create_tablespace_dirs(cluster: PostgresCluster, tablespaces: Iterable[str]) -> None:
    """PostgreSQL makes no directory for a tablespace by itself, and ends when it is to replay one without."""
    for directory in map(Path, tablespaces):
        ensure_private_dir(directory, cluster.user)


def ensure_private_dir(directory: Path, user: str) -> None:
    """Make the directory if it is not there. That of a disk which was just mounted belongs to root, and PostgreSQL uses
    none that others may look into."""
    directory.mkdir(parents=True, exist_ok=True)
    info, account = directory.stat(), pwd.getpwnam(user)
    if info.st_uid != account.pw_uid or info.st_mode & 0o027:
        os.chown(directory, account.pw_uid, account.pw_gid)
        directory.chmod(0o700)


def find_full_directory(cluster: PostgresCluster) -> str:
    """A directory of it whose disk has no room for more of the log; "" none."""
    for directory in (cluster.data, cluster.data / "pg_wal", *(cluster.data / "pg_tblspc").glob("*")):
        if directory.exists() and shutil.disk_usage(directory).free < MIN_FREE_BYTES:
            return str(directory)
    return ""


def _list_entries(directory: Path) -> list[str]:
    return os.listdir(directory) if directory.is_dir() else []


def _allocated_bytes(directory: Path) -> int:
    """On disk, without what it links to."""
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            try:
                total += os.lstat(os.path.join(parent, name)).st_blocks * 512
            except OSError:
                continue
    return total
