"""The layout of a replica: its directories and their exclusions, as stored in ``.hasys/shape``."""

from __future__ import annotations

import ast
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple, TypeAlias

from hasys.directories.fs.virtual_root import root_id
from hasys.directories.protocol import unlogged_changes
from hasys.directories.protocol.changes import ROOT
from hasys.directories.protocol.environment_interfaces import IntentRecord
from hasys.util.files import replace_file


class DirectoryLayout(NamedTuple):
    """The layout of one directory."""

    exclude: list[str]
    """In sorted order."""
    birth_time: int
    """That of its ``.hasys``, which differs in a copy of the directory."""


Layout: TypeAlias = Mapping[str, DirectoryLayout]


def read_layout(file: Path) -> Layout | None:
    """Return the stored layout, or None if it is missing or damaged. Raises ``OSError``."""
    try:
        return {name: DirectoryLayout(*rest) for name, *rest in ast.literal_eval(file.read_text("utf-8"))}
    except (FileNotFoundError, SyntaxError, TypeError, ValueError):
        return None


def write_layout(file: Path, layout: Layout) -> None:
    """Store a layout durably. Raises ``OSError``."""
    replace_file(file, repr(sorted((name, *directory) for name, directory in layout.items())).encode())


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
