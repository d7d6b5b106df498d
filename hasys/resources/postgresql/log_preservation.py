"""Keep this node's server logs while a rewind or a clone replaces its data directory.

With ``logging_collector``, the logs lie in the data directory by default. Both tools would replace them with the
primary's, and with them the only record of why this server failed. They wait in ``<data directory>.hasys-logs``
meanwhile. Both functions block, and can be repeated after a crash.
"""

import errno
import logging
import os
import re
import secrets
import shutil
from pathlib import Path

from hasys.config.state.quarantine import copy_tree, disk_usage
from hasys.util.files import is_directory, sync_directory

log = logging.getLogger(__name__)

_DEFAULT_NAMES = ("log", "pg_log")
_TOP_LEVEL = re.compile(r"^(?!pg_|base\b|global\b)(\w[\w-]*)(?:/|$)")
"""The first component of a relative path, unless it is one of PostgreSQL's own directories."""


def save(data: Path, configured: str) -> None:
    """Move the log directories, or the links to them, out of the data directory. ``configured`` is log_directory."""
    restore(data)
    saved = _saved_dir(data)
    for name in {*_DEFAULT_NAMES, *_TOP_LEVEL.findall(configured)}:
        if os.path.lexists(data / name) and not os.path.ismount(data / name) and not saved.is_symlink():
            try:
                saved.mkdir(mode=0o700, exist_ok=True)
                _move_tree_crash_safely(data / name, saved / name)
            except OSError as error:  # Logs must not prevent the replica from rejoining.
                log.warning(
                    "cannot preserve the server logs in %s; those of the primary will replace them: %s",
                    data / name,
                    error,
                )


def restore(data: Path) -> None:
    """Put the saved directories back, in place of those that came from the primary."""
    saved = _saved_dir(data)
    if saved.is_symlink() or not is_directory(saved) or not is_directory(data):
        return
    for path in saved.iterdir():
        if not path.suffix:  # Anything else is left over from an interrupted move.
            _remove(data / path.name)
            try:
                _move_tree_crash_safely(path, data / path.name)
            except OSError as error:
                log.warning("cannot restore the server logs; they remain in %s: %s", path, error)
                saved.rename(saved.with_name(f"{saved.name}.{secrets.token_hex(4)}"))
                return
    shutil.rmtree(saved)


def _saved_dir(data: Path) -> Path:
    return data.with_name(f"{data.name}.hasys-logs")


def _move_tree_crash_safely(source: Path, target: Path) -> None:
    """Move a tree so that its name always refers to the whole of it, even if the data directory is a mount point."""
    try:
        source.rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        if 2 * disk_usage(source) > shutil.disk_usage(target.parent).free:
            raise OSError(errno.ENOSPC, f"not enough free space in {target.parent}") from None
        copy_tree(source, target)
        moved = source.rename(source.with_name(f"{source.name}.moved"))
        sync_directory(source.parent)
        _remove(moved)
    sync_directory(target.parent)


def _remove(path: Path) -> None:
    if is_directory(path) and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)
