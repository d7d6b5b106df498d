"""Prove that the nodes share a directory. A repository's ID cannot, because a copy has the same one."""

import os
from contextlib import suppress
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_MARK_PREFIX = ".hasys-setup-"


def set_mark(directory: str, token: str) -> bool:
    path = Path(directory)
    if not path.parent.is_dir():
        raise Refused(
            msg("backup_setup.no_parent", "{path} does not exist; mount the share on every node", path=path.parent)
        )
    is_new = not path.exists()
    path.mkdir(exist_ok=True)
    (path / f"{_MARK_PREFIX}{token}").touch()
    return is_new


def has_mark(directory: str, token: str) -> bool:
    with suppress(OSError):  # Opening the parent makes an NFS client forget that the directory was missing.
        os.listdir(Path(directory).parent)
    return os.path.isdir(directory) and f"{_MARK_PREFIX}{token}" in os.listdir(directory)


def remove_mark(directory: str, with_directory: bool) -> None:
    with suppress(OSError):  # The share may refuse deletions.
        for file in Path(directory).glob(f"{_MARK_PREFIX}*"):
            file.unlink()
        if with_directory:
            os.rmdir(directory)
