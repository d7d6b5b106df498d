"""Writes what changed in memory into the database, in one transaction; what a full disk refuses is written later."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

import sqlalchemy as sa

from hasys.manager.database import Database

_Key = tuple[sa.Table, tuple[object, ...]]


class Ledger:
    """Rows as they are in memory, by table and key."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._changed: dict[_Key, Mapping[str, Any] | None] = {}
        self._one = asyncio.Lock()
        """Of two transactions the older one must not end last."""

    def put(self, table: sa.Table, **row: Any) -> None:
        """Make or replace a row."""
        self._changed[table, tuple(row[column.name] for column in table.primary_key)] = row

    def drop(self, table: sa.Table, *key: object) -> None:
        self._changed[table, key] = None

    def rows(self, table: sa.Table) -> dict[tuple[object, ...], Mapping[str, Any] | None]:
        """Return the unwritten rows of a table by key. None marks a row to delete."""
        return {key: row for (of, key), row in self._changed.items() if of is table}

    async def write(self) -> None:
        """Raises ``Unavailable``: then all of it waits for the next time."""
        async with self._one:
            taken, self._changed = self._changed, {}
            if not taken:
                return
            try:
                await self._database.do(lambda connection: _write(connection, taken))
            except BaseException:
                self._changed = {**taken, **self._changed}
                raise


def _write(connection: sa.Connection, rows: Mapping[_Key, Mapping[str, Any] | None]) -> None:
    for (table, key), row in rows.items():
        own = sa.and_(*(column == value for column, value in zip(table.primary_key, key, strict=True)))
        if row is None:
            connection.execute(sa.delete(table).where(own))
        elif connection.execute(sa.update(table).where(own).values(**row)).rowcount == 0:
            connection.execute(sa.insert(table).values(**row))
