"""Keep the configuration files of this node while a rewind or a clone replaces its data directory.

Outside Debian's layout these files lie in the data directory. They are saved durably in ``<data directory>.settings``
first, so that a power loss during the operation loses neither them nor the version of the cluster.
"""

from __future__ import annotations

import os
import shutil
import stat
from pathlib import Path
from typing import TYPE_CHECKING

from hasys.files import sync_names, write_new

if TYPE_CHECKING:
    from hasys.postgresql.cluster import Cluster

_PATTERNS = ("PG_VERSION", "*.conf", "conf.d", "conf.d/*", "*.crt", "*.key", "*.pem")
_REPLACED = ("postgresql.auto.conf", "zz-hasys.conf")
"""The first comes from the primary, and hasys writes the second at each start."""


def paths(cluster: Cluster) -> list[Path]:
    """Return the configuration files in the data directory."""
    return [] if cluster.debian else _files(cluster.data)


def save(cluster: Cluster) -> None:
    """Save the files. The directory with them appears only when it is complete."""
    restore(cluster.data)
    saved = _directory(cluster.data)
    if saved.exists() or not (files := paths(cluster)):
        return
    draft = saved.with_name(f"{saved.name}.partial")
    shutil.rmtree(draft, ignore_errors=True)
    draft.mkdir(mode=0o700)
    _copy(files, cluster.data, draft)
    draft.rename(saved)
    sync_names(saved.parent)


def restore(data: Path) -> None:
    """Put saved files back into the data directory, and remove the saved ones. No tool may be writing there."""
    saved = _directory(data)
    if _is_saved(data):
        put_back(data)
        draft = saved.with_name(f"{saved.name}.partial")
        shutil.rmtree(draft, ignore_errors=True)
        saved.rename(draft)
        sync_names(saved.parent)
        shutil.rmtree(draft)


def put_back(data: Path) -> None:
    """Copy saved files into the data directory. They stay saved, because a clone may still be overwriting them."""
    if _is_saved(data):
        _copy(_files(_directory(data)), _directory(data), data)


def _is_saved(data: Path) -> bool:
    """Return whether there are saved files. A link in place of their directory could lead anywhere."""
    saved = _directory(data)
    return data.is_dir() and saved.is_dir() and not saved.is_symlink() and os.access(saved, os.R_OK | os.X_OK)


def _directory(data: Path) -> Path:
    return data.with_name(f"{data.name}.settings")


def _files(directory: Path) -> list[Path]:
    found = (path for pattern in _PATTERNS for path in sorted(directory.glob(pattern)))
    own = (path for path in found if path.parent == directory or not path.parent.is_symlink())
    return [path for path in own if (path.is_file() or path.is_symlink()) and path.name not in _REPLACED]


def _copy(files: list[Path], source: Path, target: Path) -> None:
    for file in files:
        copy = target / file.relative_to(source)
        if copy.parent != target and copy.parent.is_symlink():  # root must not write where such a link leads
            copy.parent.unlink()
        if not copy.parent.exists():
            copy.parent.mkdir(mode=0o700)
            _copy_owner(file.parent, copy.parent)
        draft = copy.with_name(f".{copy.name}.new")
        draft.unlink(missing_ok=True)
        if file.is_symlink():
            draft.symlink_to(file.readlink())
        else:
            write_new(draft, file.read_bytes(), stat.S_IMODE(file.stat().st_mode))
        _copy_owner(file, draft)
        if copy.is_dir() and not copy.is_symlink():  # the primary has a directory where this node has a link
            shutil.rmtree(copy)
        draft.replace(copy)
        sync_names(copy.parent)


def _copy_owner(source: Path, target: Path) -> None:
    status = source.lstat()
    os.lchown(target, status.st_uid, status.st_gid)
