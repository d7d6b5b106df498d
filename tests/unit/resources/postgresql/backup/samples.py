"""Sample backups."""

from dataclasses import replace
from typing import Any

from hasys.resources.postgresql.backup.repository import Archive, Backup

ARCHIVE = Archive(1, "15-1", "7001", 15)


def backup(**fields: Any) -> Backup:
    return replace(Backup("20260101-020000F", "full", ARCHIVE, 0, 0, 2, 0, 0, 1000, 100), **fields)
