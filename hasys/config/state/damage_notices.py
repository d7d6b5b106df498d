"""Notices of damaged files, which wait on the disk until the agent or a witness's store has turned them into events.

Damage is usually found while a process starts, when no store is reachable. A notice is a small file beside the damaged
one, so it needs no configuration and outlives the process.
"""

import os
import sys
from collections.abc import Collection
from contextlib import suppress
from enum import StrEnum
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.value_class import value_class
from hasys.util.files import read_untrusted, replace_file

_SUFFIX, _MAX_BYTES = ".damage", 64
own_directories: set[Path] = set()
"""The directories in which this process has left a notice. Some, such as a database's, do not belong to hasys."""


class Consequence(StrEnum):
    """What became of a damaged file. The value is the content of the notice."""

    REPAIRED = "repaired"
    REMOVED = "removed"
    UNUSABLE = "unusable"
    UNSEALED = "unsealed"
    LOG_DISCARDED = "log-discarded"

    def describe(self) -> str:
        if self is Consequence.REPAIRED:
            return msg("damage.repaired", "it was repaired from its second copy")
        if self is Consequence.REMOVED:
            return msg("damage.removed", "it was removed, and hasys continues without it")
        if self is Consequence.UNSEALED:
            return msg("damage.unsealed", "an earlier version wrote it, which is expected only after a rollback")
        if self is Consequence.LOG_DISCARDED:
            return msg("damage.log_discarded", "the log was quarantined, and is copied again from the other members")
        return msg("damage.unusable", "it has no intact copy, so its content was not used")


@value_class
class Notice:
    """The notice that the file at ``path`` was damaged."""

    path: Path
    consequence: Consequence

    def remove(self) -> None:
        """Remove the notice, because its event has been recorded. May raise ``OSError``."""
        _notice_path(self.path).unlink(missing_ok=True)


def leave(path: Path, consequence: Consequence) -> None:
    """Leave a notice about a damaged file. If the disk refuses that, print it instead.

    It is not synced, because some readers run on an event loop.
    """
    try:
        replace_file(_notice_path(path), consequence.encode(), durable=False)
        own_directories.add(path.parent)
    except OSError:
        print(f"{path} is damaged: {consequence.describe()}", file=sys.stderr)  # noqa: T201


def find(directories: Collection[Path]) -> list[Notice]:
    """Return the notices in these directories. Subdirectories are not entered, because they may be mount points."""
    return [
        Notice(directory / entry.name[1 : -len(_SUFFIX)], _read_consequence(Path(entry.path)))
        for directory in sorted(directories)
        for entry in _scan(directory)
        if entry.name.startswith(".") and entry.name.endswith(_SUFFIX) and entry.is_file(follow_symlinks=False)
    ]


def _notice_path(path: Path) -> Path:
    return path.with_name(f".{path.name}{_SUFFIX}")


def _read_consequence(notice: Path) -> Consequence:
    """Assume the worst if the notice itself is damaged. Another user may be able to replace it with a pipe."""
    with suppress(OSError, ValueError):
        return Consequence(read_untrusted(notice, _MAX_BYTES).decode())
    return Consequence.UNUSABLE


def _scan(directory: Path) -> list[os.DirEntry[str]]:
    with suppress(OSError), os.scandir(directory) as entries:
        return list(entries)
    return []
