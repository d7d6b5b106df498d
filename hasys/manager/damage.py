"""Check the manager's own files, and record their damage in its audit log."""

import asyncio
import hashlib
from contextlib import suppress
from functools import partial
from pathlib import Path

import sqlalchemy as sa

from hasys.config.state import damage_notices
from hasys.manager.data_directory import DataDirectory
from hasys.manager.database import Database
from hasys.manager.database.settings import read_setting, write_setting
from hasys.manager.notifications.contacts import SecretCipher
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Unavailable

POLL_SECONDS = 30.0
_KEY_SETTING = "key.digest"


async def open_state(data_dir: DataDirectory, database_url: str = "") -> tuple[Database, SecretCipher]:
    """Open the database and the key of its secrets. Raises ``Refused``."""
    serial_file, key = None if database_url else data_dir.path / "manager.serial", data_dir.path / "notifications.key"
    vault = await asyncio.to_thread(SecretCipher, key)
    database = await asyncio.to_thread(Database, database_url or data_dir.database_url, serial_file=serial_file)
    with suppress(Unavailable):  # The manager also runs on a full disk.
        await database.transact(partial(_check_key, database, key))
    return database, vault


def _check_key(database: Database, key: Path, connection: sa.Connection) -> None:
    """Report another key at once. Otherwise it would show only when an alert cannot be sent."""
    digest = hashlib.sha256(key.read_bytes().strip()).hexdigest()
    if (stored := read_setting(connection, _KEY_SETTING)) == digest:
        return
    write_setting(connection, _KEY_SETTING, digest)
    if stored is not None:
        text = msg(
            "manager_database.key_changed",
            "{path} is not the key that this database has used; restore it from a backup, or enter the secrets of the "
            "contacts and the second factors again",
            path=key,
        )
        database.record_damage(connection, text)


async def watch_notices(data_dir: DataDirectory, database: Database) -> None:
    """Report the damaged records in the data directory until cancelled."""
    reported: set[damage_notices.Notice] = set()
    while True:
        with suppress(Unavailable, OSError):
            for notice in await asyncio.to_thread(damage_notices.find, (data_dir.path, data_dir.path / "notifiers")):
                if notice not in reported:  # A record beyond repair leaves its notice at each read.
                    text = concat(notice.path, ": ", notice.consequence.describe())
                    await database.transact(partial(database.record_damage, text=text))
                    reported.add(notice)
                await asyncio.to_thread(notice.remove)
        await asyncio.sleep(POLL_SECONDS)
