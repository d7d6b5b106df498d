"""Prepare the directories of a replica and check their free space. Tablespaces have the same paths on every node."""

import os
import shutil
from collections.abc import Iterable
from pathlib import Path

from hasys.linux import selinux
from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.resources.postgresql import control_data
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster
from hasys.util import name_service
from hasys.util.files import is_directory, path_exists

MIN_FREE_BYTES = 1 << 25
"""The free space below which a server soon fails: two WAL segments."""
CLONE_HEADROOM_BYTES = 1 << 26
"""The minimum space that must remain free after a clone."""
SERVER_DIRECTORIES = (
    "base|global|pg_(commit_ts|dynshmem|logical|multixact|notify|replslot|serial|snapshots|stat|stat_tmp|subtrans"
    "|tblspc|twophase|wal|xact)"
)
"""A pattern for the directories that PostgreSQL creates. Other names that begin with pg_ belong to the user."""


def check_clone_target(cluster: PostgresCluster, tablespaces: Iterable[str], required_bytes: int) -> tuple[str, ...]:
    """Return the tablespace directories that belong to this replica and may be emptied for a clone.

    ``tablespaces`` are those of the primary. Raise ``PermanentError`` if one of them holds other files, or if
    ``required_bytes`` do not fit.
    """
    links = [str(link.resolve()) for link in (cluster.data / "pg_tblspc").glob("*") if link.is_symlink()]
    owned = dict.fromkeys([*links, *control_data.read_marker(cluster).spaces])
    for directory in tablespaces:
        if directory not in owned and _list_entries(Path(directory)):
            raise PermanentError(
                msg(
                    "postgresql.tablespace_not_empty",
                    "{path} is not empty, but the primary has a tablespace at that path; move its contents elsewhere",
                    path=directory,
                )
            )
        owned[directory] = None
    _check_free_space(cluster, owned, required_bytes)
    return tuple(owned)


def _check_free_space(cluster: PostgresCluster, tablespaces: Iterable[str], required_bytes: int) -> None:
    """Check the free space if all data is on one file system. With several, PostgreSQL reports a shortage itself."""
    existing = [directory for directory in (cluster.data, *map(Path, tablespaces)) if path_exists(directory)]
    if not existing or len({directory.stat().st_dev for directory in existing}) > 1:
        return
    available = shutil.disk_usage(existing[0]).free + sum(map(_allocated_bytes, existing))
    required = required_bytes + CLONE_HEADROOM_BYTES
    if available < required:
        raise PermanentError(
            msg(
                "postgresql.no_space_for_base_backup",
                "the base backup needs {required} MB, but {path} has only {available} MB available; nothing "
                "was removed",
                required=required >> 20,
                path=existing[0],
                available=available >> 20,
            )
        )


def create_tablespace_dirs(cluster: PostgresCluster, tablespaces: Iterable[str]) -> None:
    """Create the tablespace directories. PostgreSQL does not, and exits if it replays a tablespace that has none."""
    for directory in map(Path, tablespaces):
        ensure_private_dir(directory, cluster.user)


def ensure_private_dir(directory: Path, user: str) -> None:
    """Create the directory if it is missing, and make it private to ``user``.

    The root of a newly mounted disk belongs to root, and PostgreSQL refuses a directory that others can access.
    """
    selinux.make_directories(directory)
    selinux.label_if_unlabeled(directory)
    info, account = directory.stat(), name_service.find_user(user)
    if info.st_uid != account.pw_uid or info.st_mode & 0o027:
        os.chown(directory, account.pw_uid, account.pw_gid)
        directory.chmod(0o700)


def find_full_directory(cluster: PostgresCluster) -> str:
    """Return a directory of the cluster whose file system has no space for more WAL, or "" if there is none."""
    for directory in (cluster.data, cluster.data / "pg_wal", *(cluster.data / "pg_tblspc").glob("*")):
        if path_exists(directory) and shutil.disk_usage(directory).free < MIN_FREE_BYTES:
            return str(directory)
    return ""


def _list_entries(directory: Path) -> list[str]:
    return os.listdir(directory) if is_directory(directory) else []


def _allocated_bytes(directory: Path) -> int:
    """Return the disk space that a directory tree uses, without following symbolic links."""
    total = 0
    for parent, _, names in os.walk(directory):
        for name in names:
            try:
                total += os.lstat(os.path.join(parent, name)).st_blocks * 512
            except OSError:
                continue
    return total
