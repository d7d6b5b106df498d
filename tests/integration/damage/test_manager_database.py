"""Damage the rows of the web manager's database, of which SQLite has no checksum."""

import asyncio
import sqlite3
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import anyio
import pytest
import sqlalchemy as sa

from hasys.manager import damage
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.database.tables import AUDIT_LOG, USERS
from hasys.model.errors import Refused
from tests.integration.damage.table.manager import add_user, list_users, start_manager
from tests.support.damage import flip_bit
from tests.support.messages import has_message, pattern


@pytest.fixture
def file(tmp_path: Path) -> Path:
    entry = sa.insert(AUDIT_LOG).values(time=1.0, person="admin", what="locked somebody", address="")
    add_user(tmp_path, "kimberly")
    anyio.run(start_manager, tmp_path, lambda connection: connection.execute(entry))
    return tmp_path / "manager.db"


def _execute(file: Path, sql: str) -> list[tuple[str]]:
    """Use the database as an earlier version does."""
    with closing(sqlite3.connect(file, isolation_level=None)) as connection:
        return connection.execute(sql).fetchall()


def test_refusal_names_the_file_and_the_way_out(file: Path) -> None:
    file.write_bytes(flip_bit(file.read_bytes(), 0))
    with pytest.raises(Refused, match=pattern("manager_database.damaged", path=file)):
        list_users(file.parent)


@pytest.mark.parametrize("text", [b"kimberly", b"locked somebody"])
def test_flipped_row_is_reported_once_and_recorded(file: Path, text: bytes) -> None:
    file.write_bytes(file.read_bytes().replace(text, flip_bit(text, 2)))
    assert has_message(warning := list_users(file.parent)[1], "manager_database.rows_changed")
    assert not list_users(file.parent)[1]
    assert _execute(file, "SELECT what FROM deeds WHERE person = 'hasys manager'") == [(warning,)]


def test_next_change_does_not_hide_damage_to_an_open_database(file: Path) -> None:
    with closing(Database(f"sqlite:///{file}")) as database:
        _execute(file, "UPDATE people SET administrator = 1")
        anyio.run(database.transact, lambda connection: connection.execute(sa.insert(USERS).values(name="lee")))
    assert has_message(database.warning, "manager_database.rows_changed")


@pytest.mark.parametrize("sql", ["UPDATE people SET theme = 'dark'", "INSERT INTO deeds VALUES (9, 2, 'a', 'b', '')"])
def test_earlier_version_may_change_preferences_and_extend_the_audit_log(file: Path, sql: str) -> None:
    _execute(file, sql)
    assert list_users(file.parent) == ({"kimberly"}, "")


def test_older_database_is_used_after_the_advised_removal(file: Path) -> None:
    older, serial_file = file.read_bytes(), file.with_name("manager.serial")
    add_user(file.parent, "lee")
    file.write_bytes(older)
    with pytest.raises(Refused, match=pattern("manager_database.outdated", serial_file=serial_file)):
        list_users(file.parent)
    serial_file.unlink()
    assert list_users(file.parent)[0] == {"kimberly"}


def test_repaired_record_is_in_the_audit_log(file: Path) -> None:
    async def start() -> None:
        database, _ = await damage.open_state(directory := DataDirectory(file.parent))
        with closing(database), patch.object(asyncio, "sleep", side_effect=EOFError), pytest.raises(EOFError):
            await damage.watch_notices(directory, database)

    (serial_file := file.with_name("manager.serial")).write_bytes(flip_bit(serial_file.read_bytes(), 0))
    anyio.run(start)
    ((text,),) = _execute(file, "SELECT what FROM deeds WHERE person = 'hasys manager'")
    assert text.startswith(str(serial_file))
