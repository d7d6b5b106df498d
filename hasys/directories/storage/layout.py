"""The layout of a replica: its directories and their exclusions, as stored in ``.hasys/shape``.

The file is a Python literal, followed by its checksum as a comment, which earlier releases ignore and omit. Without a
layout, the next worker compares all files.
"""

import ast
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

from hasys.directories.fs.virtual_root import root_id
from hasys.directories.protocol import unlogged_changes
from hasys.directories.protocol.changes import ROOT
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.util.files import path_exists, replace_file


class DirectoryLayout(NamedTuple):
    """The layout of one directory."""

    exclude: list[str]
    """In sorted order."""
    birth_time: int
    """That of its ``.hasys``, which differs in a copy of the directory."""


type Layout = Mapping[str, DirectoryLayout]
_COMMENT = b"\n# "


def read_layout(file: Path) -> Layout | None:
    """Return the stored layout, or None if it is missing, damaged or invalidated. Raises ``OSError``."""
    try:
        literal, _, _ = (content := file.read_bytes()).partition(_COMMENT)
        if content not in (literal, _with_checksum(literal)) or not literal.endswith(b"]"):
            return None
        return {name: DirectoryLayout(*rest) for name, *rest in ast.literal_eval(literal.decode())}
    except FileNotFoundError, SyntaxError, TypeError, ValueError:
        return None


def write_layout(file: Path, layout: Layout) -> None:
    """Store a layout durably. Raises ``OSError``."""
    replace_file(file, _with_checksum(repr(sorted((name, *entry) for name, entry in layout.items())).encode()))


def _with_checksum(literal: bytes) -> bytes:
    return b"%s%s%08x" % (literal, _COMMENT, crc32(literal))


def invalidate_layout(file: Path) -> None:
    """Make the next worker compare all files. This is durable, and works on a full disk. Raises ``OSError``."""
    with suppress(FileNotFoundError), file.open("r+b") as opened:
        opened.truncate()
        os.fsync(opened.fileno())


def is_invalidated(file: Path) -> bool:
    """Return whether the file has no layout on purpose. Raises ``OSError``."""
    return path_exists(file) and not file.stat().st_size


def is_same_replica(old: Layout, new: Layout) -> bool:
    """Return whether some directories have stayed in the group, and none of those was replaced by a copy."""
    common = old.keys() & new.keys()
    return bool(common) and all(old[name].birth_time == new[name].birth_time for name in common)


def directory_change_records(old: Layout, new: Layout) -> list[IntentRecord]:
    """Return the write-intent records that cover the added and removed directories."""
    records = [IntentRecord(ROOT)] if old.keys() - new.keys() else []
    for name in new.keys() - old.keys():
        records += (unlogged_changes.NOTICE, *unlogged_changes.tree_records(root_id(name), name.encode()))
    return records
