"""The index of a clone: the object of the replica that each of its names is a copy of.

It is an SQLite database, so memory does not grow with the tree. It has no journal, because a clone is rebuilt after any
interruption.
"""

import sqlite3
from collections.abc import Iterator
from typing import NamedTuple

from hasys.directories.clone.change_set import Key

_SCHEMA = """
PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;
PRAGMA temp_store = MEMORY; PRAGMA cache_size = -32768;
BEGIN;
CREATE TABLE IF NOT EXISTS objects (key BLOB PRIMARY KEY, ctime INTEGER, walk INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS names (parent BLOB, name BLOB, key BLOB, PRIMARY KEY (parent, name)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS names_by_key ON names (key);
CREATE TABLE IF NOT EXISTS unscanned (position INTEGER PRIMARY KEY AUTOINCREMENT, key BLOB UNIQUE);
"""
_ROWS_PER_QUERY = 500


class Version(NamedTuple):
    """What is known about the copy of an object."""

    ctime: int
    """The copy is current if the object has this ctime. 0 if there is no such time."""
    walk: int
    """Since this walk, every change to the object has been copied or is waiting to be."""


def _pack(key: Key) -> bytes:
    return key.to_bytes(9)  # An inode number alone may need all 64 bits of an integer column.


class CloneIndex:
    """The index of one clone. All methods raise ``sqlite3.Error``. It may be changed during any iteration."""

    def __init__(self, path: str) -> None:
        """Open or create the index. The path is not used again."""
        self._database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self._database.executescript(_SCHEMA)
        self._execute = self._database.execute

    def close(self) -> None:
        """Write the index to its file, without syncing that."""
        self._execute("COMMIT")
        self._database.close()

    def start_walk(self) -> int:
        """Return a number that no earlier walk had."""
        number: int = self._execute("PRAGMA user_version").fetchone()[0] + 1
        self._execute(f"PRAGMA user_version = {number}")
        self._execute("DELETE FROM unscanned")
        return number

    # ---- objects

    def get_version(self, key: Key) -> Version | None:
        row = self._execute("SELECT ctime, walk FROM objects WHERE key = ?", (_pack(key),)).fetchone()
        return Version(*row) if row else None

    def set_version(self, key: Key, version: Version) -> None:
        self._execute("REPLACE INTO objects VALUES (?, ?, ?)", (_pack(key), *version))

    def remove_object(self, key: Key) -> None:
        self._execute("DELETE FROM objects WHERE key = ?", (_pack(key),))

    # ---- names

    def look_up(self, parent: Key, name: bytes) -> Key | None:
        row = self._execute("SELECT key FROM names WHERE parent = ? AND name = ?", (_pack(parent), name)).fetchone()
        return int.from_bytes(row[0]) if row else None

    def names_of(self, key: Key, limit: int = -1) -> list[tuple[Key, bytes]]:
        """Return the directory and the name of each link to an object."""
        rows = self._execute("SELECT parent, name FROM names WHERE key = ? LIMIT ?", (_pack(key), limit))
        return [(int.from_bytes(parent), name) for parent, name in rows]

    def entries(self, parent: Key) -> Iterator[tuple[bytes, Key, int]]:
        """Yield the name, the key and the ctime of each entry of a directory."""
        query = (
            "SELECT name, key, ctime FROM names CROSS JOIN objects USING (key)"
            " WHERE parent = ? AND name > ? ORDER BY name LIMIT ?"
        )
        name = b""
        while rows := self._execute(query, (_pack(parent), name, _ROWS_PER_QUERY)).fetchall():
            for name, key, ctime in rows:
                yield name, int.from_bytes(key), ctime

    def add_name(self, parent: Key, name: bytes, key: Key) -> None:
        self._execute("INSERT INTO names VALUES (?, ?, ?)", (_pack(parent), name, _pack(key)))

    def remove_name(self, parent: Key, name: bytes) -> None:
        self._execute("DELETE FROM names WHERE parent = ? AND name = ?", (_pack(parent), name))

    # ---- the directories whose entries have yet to be compared

    def add_unscanned(self, key: Key) -> None:
        self._execute("INSERT OR IGNORE INTO unscanned (key) VALUES (?)", (_pack(key),))

    def remove_unscanned(self, key: Key) -> None:
        self._execute("DELETE FROM unscanned WHERE key = ?", (_pack(key),))

    def unscanned(self) -> Iterator[Key]:
        """Yield each directory once, including those that are added meanwhile."""
        query, position = "SELECT position, key FROM unscanned WHERE position > ? ORDER BY position LIMIT 1", 0
        while row := self._execute(query, (position,)).fetchone():
            position = row[0]
            yield int.from_bytes(row[1])
