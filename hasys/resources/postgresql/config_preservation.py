"""Keep the configuration files of this node while a rewind or a clone replaces its data directory.

Outside Debian's layout these files lie in the data directory. They are saved durably in ``<data directory>.settings``
first, so that a power loss during the operation loses neither them nor the version of the cluster.
"""

import os
import shutil
import stat
from pathlib import Path

from hasys.util.files import (
    is_directory,
    is_regular_file,
    path_exists,
    read_regular,
    replace_file,
    replace_symlink,
    sync_directory,
)
lazy from hasys.resources.postgresql.local_instance_discovery import PostgresCluster

_PATTERNS = ("PG_VERSION", "*.conf", "conf.d", "conf.d/*", "*.crt", "*.key", "*.pem")
_REPLACED = ("postgresql.auto.conf", "zz-hasys.conf")
"""The files that are not saved. The first comes from the primary, and hasys writes the second at each start."""


def config_files(cluster: PostgresCluster) -> list[Path]:
    """Return the configuration files in the data directory."""
    return [] if cluster.is_debian_layout else _list_config_files(cluster.data)


def save(cluster: PostgresCluster) -> None:
    """Save this node's configuration files before a rewind or a clone replaces the data directory.

    The directory with the saved files appears only when it is complete.
    """
    restore(cluster.data)
    saved = _saved_dir(cluster.data)
    if path_exists(saved) or not (files := config_files(cluster)):
        return
    temp_path = saved.with_name(f"{saved.name}.partial")
    shutil.rmtree(temp_path, ignore_errors=True)
    temp_path.mkdir(mode=0o700)
    _copy_config_files(files, cluster.data, temp_path)
    temp_path.rename(saved)
    sync_directory(saved.parent)


def restore(data: Path) -> None:
    """Put saved files back into the data directory, and remove the saved ones. No tool may be writing there."""
    saved = _saved_dir(data)
    if _has_saved_config(data):
        copy_saved_config_back(data)
        temp_path = saved.with_name(f"{saved.name}.partial")
        shutil.rmtree(temp_path, ignore_errors=True)
        saved.rename(temp_path)
        sync_directory(saved.parent)
        shutil.rmtree(temp_path)


def copy_config(cluster: PostgresCluster, data: Path) -> None:
    """Copy this node's configuration files into another data directory."""
    _copy_config_files(config_files(cluster), cluster.data, data)


def copy_saved_config_back(data: Path) -> None:
    """Copy saved files into the data directory. They stay saved, because a clone may still be overwriting them."""
    if _has_saved_config(data):
        _copy_config_files(_list_config_files(_saved_dir(data)), _saved_dir(data), data)


def _has_saved_config(data: Path) -> bool:
    """Return whether there are saved files. A link in place of their directory could lead anywhere."""
    saved = _saved_dir(data)
    return is_directory(data) and is_directory(saved) and not saved.is_symlink() and os.access(saved, os.R_OK | os.X_OK)


def _saved_dir(data: Path) -> Path:
    return data.with_name(f"{data.name}.settings")


def _list_config_files(directory: Path) -> list[Path]:
    matches = (path for pattern in _PATTERNS for path in sorted(directory.glob(pattern)))
    contained = (path for path in matches if path.parent == directory or not path.parent.is_symlink())
    return [path for path in contained if (is_regular_file(path) or path.is_symlink()) and path.name not in _REPLACED]


def _copy_config_files(files: list[Path], source: Path, target: Path) -> None:
    for file in files:
        copy = target / file.relative_to(source)
        if copy.parent != target and copy.parent.is_symlink():  # Root must not write where such a link leads.
            copy.parent.unlink()
        if not path_exists(copy.parent):
            copy.parent.mkdir(mode=0o700)
            os.lchown(copy.parent, *_owner_of(file.parent))
        if is_directory(copy) and not copy.is_symlink():  # The primary has a directory where this node has a link.
            shutil.rmtree(copy)
        if file.is_symlink():
            replace_symlink(copy, file.readlink(), owner=_owner_of(file))
        else:
            replace_file(copy, read_regular(file), stat.S_IMODE(file.stat().st_mode), owner=_owner_of(file))


def _owner_of(path: Path) -> tuple[int, int]:
    status = path.lstat()
    return status.st_uid, status.st_gid
