"""Notice damage to the rows of a SQLite database that decide who may log in and who is alerted, and to its audit log.

SQLite checks only the structure of its file. The *seal* is a setting with checksums of those rows and a serial number,
which changes in the same transaction as they do. A record beside the database follows that number after the commit, so
a database with a lower one was removed or replaced. See docs/development/architecture/consensus.md.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple
from zlib import crc32

import sqlalchemy as sa

from hasys.config.state import records
from hasys.manager.database.tables import AUDIT_LOG, CONTACTS, RULES, SECOND_FACTORS, SETTINGS, USERS
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_TABLES = (USERS, SECOND_FACTORS, CONTACTS, RULES, SETTINGS, AUDIT_LOG)
# The checksums are a stored format. With hex(), text that is no longer UTF-8 can still be read.
_QUERIES = (
    'SELECT hex(name), hex(password), hex(administrator), hex(locked), hex("groups") FROM people ORDER BY name',
    "SELECT hex(name), hex(secret), hex(recovery_codes) FROM second_factors ORDER BY name",
    "SELECT hex(id), hex(body), hex(secrets) FROM contacts ORDER BY id",
    "SELECT hex(id), hex(body) FROM rules ORDER BY id",
    "SELECT hex(name), hex(value) FROM settings"
    " WHERE name IN ('password.rule', 'second_factor.policy', 'notifications.mail_server') ORDER BY name",
)
_AUDIT_QUERY = "SELECT id, time, hex(person), hex(what), hex(address) FROM deeds WHERE id > ? AND id <= ? ORDER BY id"
_MAX_ID = (1 << 63) - 1


class _State(NamedTuple):
    serial: int = 0
    checksum: int = 0
    last_audit_id: int = 0
    audit_checksum: int = 0


class Seal:
    """Verifies the rows when the database is opened, and before each change, which must not make damage look valid."""

    def __init__(
        self, engine: sa.Engine, serial_file: Path | None, on_damage: Callable[[sa.Connection, str], None]
    ) -> None:
        """Raise ``Refused`` if the database is older than ``serial_file``, or ``DBAPIError``."""
        self._engine, self._serial_file, self._on_damage = engine, serial_file, on_damage
        self._lock = threading.Lock()
        self._changing: dict[sa.Connection, _State] = {}
        self._recorded = (records.read_or_refuse(serial_file, int, records.IfRemoved.ACCEPT) if serial_file else 0) or 0
        with self.begin() as connection:
            if _read(connection).serial < self._recorded:
                raise Refused(
                    msg(
                        "manager_database.outdated",
                        "{path} is missing, damaged, or older than the database that this manager has used; restore "
                        "the current file, or remove {serial_file} to continue with this one, and check the users",
                        path=engine.url.database,
                        serial_file=serial_file,
                    )
                )
            self._verify(connection, with_audit_log=True)
        sa.event.listen(engine, "before_execute", self._on_execute)

    @contextmanager
    def begin(self) -> Iterator[sa.Connection]:
        """Yield a transaction, and renew the seal if it changes the rows."""
        with self._engine.begin() as connection:
            try:
                yield connection
            finally:
                before = self._changing.pop(connection, None)
            serial = _renew(connection, before) if before else 0
        self._record(serial)

    def _on_execute(self, connection: sa.Connection, statement: object, *_: object) -> None:
        if isinstance(statement, sa.UpdateBase) and statement.table in _TABLES and connection not in self._changing:
            self._verify(connection, with_audit_log=False)

    def _verify(self, connection: sa.Connection, *, with_audit_log: bool) -> None:
        connection.exec_driver_sql("DELETE FROM settings WHERE 0")  # This takes the write lock.
        state = self._changing[connection] = _read(connection)
        is_intact = state.checksum == _checksum(connection)
        if with_audit_log and _extend(connection, 0, 0, state.last_audit_id)[1] != state.audit_checksum:
            is_intact, self._changing[connection] = False, _State(state.serial)
        if state.serial and not is_intact:  # An earlier version changes the rows too, so this is no reason to refuse.
            text = msg(
                "manager_database.rows_changed",
                "the users, the contacts or the audit log in {path} are not as this version wrote them, which is "
                "expected only after a rollback; check them, or restore a backup",
                path=self._engine.url.database,
            )
            self._on_damage(connection, text)

    def _record(self, serial: int) -> None:
        if self._serial_file is None or serial <= self._recorded:
            return
        with self._lock, suppress(OSError):  # A number that stays lower is safe.
            if serial > self._recorded:
                records.write(self._serial_file, b"%d" % serial)
                self._recorded = serial


def _read(connection: sa.Connection) -> _State:
    value = connection.exec_driver_sql("SELECT CAST(value AS BLOB) FROM settings WHERE name = 'seal'").scalar()
    with suppress(ValueError, TypeError):
        return _State(*map(int, (value or b"").split()))
    return _State()


def _renew(connection: sa.Connection, before: _State) -> int:
    """Store the seal of the current rows, and return its serial number."""
    audit = _extend(connection, before.last_audit_id, before.audit_checksum, _MAX_ID)
    state = _State(before.serial, _checksum(connection), *audit)
    if state != before:
        state = state._replace(serial=state.serial + 1)
        connection.exec_driver_sql("REPLACE INTO settings VALUES ('seal', ?)", (" ".join(map(str, state)),))
    return state.serial


def _checksum(connection: sa.Connection) -> int:
    return crc32(repr([list(map(tuple, connection.exec_driver_sql(query))) for query in _QUERIES]).encode())


def _extend(connection: sa.Connection, last_id: int, checksum: int, until: int) -> tuple[int, int]:
    """Add the audit entries after ``last_id`` to a checksum, and return the last one's ID with the result."""
    for row in connection.exec_driver_sql(_AUDIT_QUERY, (last_id, until)):
        last_id, checksum = row[0], crc32(repr(tuple(row)).encode(), checksum)
    return last_id, checksum
