"""Buffer changed rows and write them in one transaction. Rows that cannot be written stay buffered."""

import asyncio
from collections.abc import Mapping
from typing import Any

import sqlalchemy as sa

from hasys.manager.database import Database

_Key = tuple[sa.Table, tuple[object, ...]]


class StateWriter:
    """Holds the latest unwritten version of each row, by table and primary key."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._dirty: dict[_Key, Mapping[str, Any] | None] = {}
        self._flush_lock = asyncio.Lock()
        """Serializes flushes, so that an older transaction cannot commit after a newer one."""

    def put(self, table: sa.Table, **row: Any) -> None:
        """Buffer the insertion or replacement of a row."""
        self._dirty[table, tuple(row[column.name] for column in table.primary_key)] = row

    def delete(self, table: sa.Table, *key: object) -> None:
        """Buffer the deletion of the row with this primary key."""
        self._dirty[table, key] = None

    def pending_rows(self, table: sa.Table) -> dict[tuple[object, ...], Mapping[str, Any] | None]:
        """Return the unwritten rows of a table by key. None marks a row to delete."""
        return {key: row for (row_table, key), row in self._dirty.items() if row_table is table}

    async def flush(self) -> None:
        """Write all buffered changes. On ``Unavailable``, they all stay buffered for the next flush."""
        async with self._flush_lock:
            batch, self._dirty = self._dirty, {}
            if not batch:
                return
            try:
                await self._database.transact(lambda connection: _write_rows(connection, batch))
            except BaseException:
                self._dirty = {**batch, **self._dirty}
                raise


def _write_rows(connection: sa.Connection, rows: Mapping[_Key, Mapping[str, Any] | None]) -> None:
    for (table, key), row in rows.items():
        where = sa.and_(*(column == value for column, value in zip(table.primary_key, key, strict=True)))
        if row is None:
            connection.execute(sa.delete(table).where(where))
        elif connection.execute(sa.update(table).where(where).values(**row)).rowcount == 0:
            connection.execute(sa.insert(table).values(**row))
