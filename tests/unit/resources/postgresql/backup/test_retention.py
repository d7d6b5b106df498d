"""Test that a major upgrade and its rollback do not expire the backups from before them."""

from dataclasses import replace

import pytest

from hasys.resources.postgresql.backup.repository import Stanza
from hasys.resources.postgresql.backup.schedule import count_to_keep
from tests.unit.resources.postgresql.backup.samples import ARCHIVE, backup


@pytest.mark.parametrize(
    ("existing", "current", "backup_type", "count"),
    [
        pytest.param("", "a", "full", 2, id="first backup"),
        pytest.param("aa", "a", "full", 2, id="no upgrade"),
        pytest.param("aa", "b", "full", 3, id="upgrade"),
        pytest.param("aa", "b", "diff", 3, id="differential that becomes full"),
        pytest.param("aab", "c", "full", 4, id="rollback"),
        pytest.param("aabc", "c", "diff", 4, id="next day"),
        pytest.param("aabc", "c", "full", 4, id="next week"),
        pytest.param("abcc", "c", "full", 2, id="second week"),
    ],
)
def test_the_first_backup_of_a_version_is_extra(existing: str, current: str, backup_type: str, count: int) -> None:
    backups = tuple(backup(archive=replace(ARCHIVE, name=name)) for name in existing)
    assert count_to_keep(Stanza((replace(ARCHIVE, name=current),), backups), backup_type, 2) == count
