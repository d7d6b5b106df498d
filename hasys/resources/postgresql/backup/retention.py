"""Decide how many full backups pgBackRest keeps. The module does no I/O."""

from __future__ import annotations

from hasys.resources.postgresql.backup.repository import Stanza
from hasys.resources.postgresql.backup.schedule import FULL


def count_to_keep(stanza: Stanza, backup_type: str, keep_full: int) -> int:
    """Return ``repo1-retention-full`` for the next backup.

    A major upgrade and its rollback each begin a new archive with a full backup. Those do not count toward
    ``keep_full``, or an upgrade that goes wrong would delete the backups from before it.
    """
    archives = [b.archive for b in stanza.backups if b.type == FULL and b.archive.repository == 1]
    archives += [a for a in stanza.archives if a.repository == 1 and (backup_type == FULL or a not in archives)]
    count = keep_full
    for age in range(1, len(archives)):
        if age <= count and archives[-age] != archives[-age - 1]:
            count += 1
    return count
