"""Read the structure of a MariaDB binary log: the limits and times of its transactions, and its checksums.

``mariadb-binlog`` cannot do this. It stops in the middle of a transaction, reads times in a local time zone, and does
not tell a log that a crash has cut short from a damaged one.
"""

import hashlib
import os
import re
import struct
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from enum import IntEnum
from typing import BinaryIO, NamedTuple

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

MAGIC = b"\xfebin"
_NAME = re.compile(r"(.+)\.([0-9]{6}|[1-9][0-9]{6})")
_HEADER = struct.Struct("<IBIIIH")
"""The time, the type, the server's ID, the size, the position of the next event, and flags."""
_FLAGS_OFFSET, _IN_USE = 17, 1
"""The server clears this flag of the first event when it closes the file. The checksum never includes it."""
_STANDALONE, _TRANSACTIONAL, _DDL = 1, 4, 32
_UNKNOWN_TABLE = 1051
_CURRENT_USER_CHANGE = re.compile(
    rb"(?is)\s*(?:/\*[^*]*\*/\s*)*(?:(?:ALTER|RENAME|DROP)\s+USER|GRANT|REVOKE)\b.*\bCURRENT_USER\b"
)
_CHECKSUM_BYTES = 4
_CHUNK_BYTES = 1 << 20


class EventType(IntEnum):
    """The events that give a log its structure, from the server's sql/log_event.h."""

    QUERY = 2
    STOP = 3
    ROTATE = 4
    FORMAT = 15
    XID = 16
    LOAD_QUERY = 18
    XA_PREPARE = 38
    CHECKPOINT = 161
    GTID = 162
    GTID_LIST = 163
    COMPRESSED_QUERY = 165


class LogName(NamedTuple):
    """The name of a log file, such as ``mariadb-bin.000012``."""

    stem: str
    number: int

    @classmethod
    def parse(cls, name: str) -> LogName | None:
        """Return None for any other file, including a relay log."""
        match = _NAME.fullmatch(name)
        is_log = match and not match[1].endswith("relay-bin")
        return cls(match[1], int(match[2])) if match and is_log else None

    @property
    def following(self) -> LogName:
        return LogName(self.stem, self.number + 1)

    def __str__(self) -> str:
        return f"{self.stem}.{self.number:06}"


class LogDamaged(Refused):
    """A log cannot be read beyond a position."""


@dataclass(slots=True)
class Entry:
    """A complete transaction, or a single event between transactions."""

    start: int
    end: int
    time: int
    last_event: int
    origin: tuple[int, int] | None = None
    """The replication domain and the server's ID, if this is a transaction."""
    sequence: int = 0
    changes_non_transactional_table: bool = False
    errors: tuple[int, ...] = ()
    """The error codes that a replay may cause. A statement is logged if it changes something before it fails."""
    changes_current_user: bool = False
    """In a replay, that is the temporary account instead of the original one."""


class _Event(NamedTuple):
    time: int
    type: int
    server: int
    end: int
    body: bytes


class LogFile:
    """An open log, as long as it was when it was opened. All methods raise :class:`LogDamaged` or ``OSError``."""

    def __init__(self, file: BinaryIO, name: LogName) -> None:
        self._file, self.name = file, name
        beginning = file.read(len(MAGIC) + _HEADER.size)
        if not beginning.startswith(MAGIC) or len(beginning) < len(MAGIC) + _HEADER.size:
            raise self._damaged(0)
        self._is_in_use = bool(beginning[len(MAGIC) + _FLAGS_OFFSET] & _IN_USE)
        status = os.fstat(file.fileno())
        self._size, self.modified, self._has_checksums = status.st_size, status.st_mtime, False
        first = self._read_required(len(MAGIC), EventType.FORMAT)
        self._has_checksums = first.body[-_CHECKSUM_BYTES - 1 : -_CHECKSUM_BYTES] != b"\0"
        self._read_required(len(MAGIC), EventType.FORMAT)
        self.began, self._format_end = first.time, first.end
        self.server_version = first.body[2:52].rstrip(b"\0").decode(errors="replace")
        second = self._read_required(first.end, EventType.GTID_LIST)
        count = int.from_bytes(second.body[:4], "little") & 0x0FFFFFFF
        if len(second.body) < 4 + 16 * count:
            raise self._damaged(first.end)
        items = struct.iter_unpack("<IIQ", second.body[4 : 4 + 16 * count])
        self.earlier: dict[tuple[int, int], int] = {(domain, server): number for domain, server, number in items}
        """The last sequence number of each origin in all earlier logs."""
        self.first_position = second.end

    def entries(self, position: int = 0) -> Iterator[Entry]:
        """Yield the entries from a position on. A log that is in use may end with a part of one, which is ignored."""
        position = position or self.first_position
        while entry := self._read_entry(position):
            position = entry.end
            yield entry
        if position < self._size and not self._is_in_use:
            raise self._damaged(position)

    def digest(self, end: int) -> bytes:
        """Return a hash of the bytes before a position, which stays the same when the server closes the file."""
        digest = hashlib.sha256(self.format_event())
        for chunk in self.read_range(self._format_end, min(end, self._size)):
            digest.update(chunk)
        return digest.digest()

    def format_event(self) -> bytes:
        """Return the first event, which a reader needs before any other event of this file."""
        return _without_in_use_flag(b"".join(self.read_range(len(MAGIC), self._format_end)))

    def read_range(self, start: int, end: int) -> Iterator[bytes]:
        for position in range(start, end, _CHUNK_BYTES):
            yield self._read(position, min(_CHUNK_BYTES, end - position))

    def _read_entry(self, start: int) -> Entry | None:
        if (event := self._read_event(start)) is None:
            return None
        if event.type in (EventType.STOP, EventType.ROTATE, EventType.CHECKPOINT):
            return Entry(start, event.end, event.time, event.type)
        if event.type != EventType.GTID:  # This includes the event with which the server reports lost changes.
            raise self._damaged(start)
        sequence, domain, flags = self._unpack("<QIB", event)
        origin, time, errors = (domain, event.server), event.time, list[int]()
        changes_user = False
        while event := self._read_event(event.end):
            if event.type == EventType.GTID:
                raise self._damaged(start)
            is_last = event.type in (EventType.XID, EventType.XA_PREPARE)
            if event.type in (EventType.QUERY, EventType.COMPRESSED_QUERY, EventType.LOAD_QUERY):
                _, took, schema_bytes, error, status_bytes = self._unpack("<IiBHH", event)
                ended = event.time + took  # An event has the time at which its statement began, or SET TIMESTAMP.
                time = ended if took < 0 else max(time, ended)
                statement = event.body[14 + schema_bytes + status_bytes :]
                if error or statement.startswith(b"DROP TABLE"):  # That is logged as a success if any table existed.
                    errors.append(error or _UNKNOWN_TABLE)
                changes_user |= bool(_CURRENT_USER_CHANGE.match(statement))
                is_last = bool(flags & _STANDALONE) or statement in (b"COMMIT", b"ROLLBACK")
            if is_last:
                is_unprotected = not flags & (_STANDALONE | _TRANSACTIONAL | _DDL)
                return Entry(
                    start, event.end, time, event.type, origin, sequence, is_unprotected, tuple(errors), changes_user
                )
        return None

    def _read_required(self, position: int, expected: EventType) -> _Event:
        event = self._read_event(position)
        if event is None or event.type != expected:
            raise self._damaged(position)
        return event

    def _read_event(self, position: int) -> _Event | None:
        """Return None if the file ends before the event does."""
        if position + _HEADER.size > self._size:
            return None
        header = self._read(position, _HEADER.size)
        time, kind, server, size, following, _ = _HEADER.unpack(header)
        # Since version 11.4, the events inside a transaction have 0 as the next position.
        if size < _HEADER.size or following not in (0, (position + size) & 0xFFFFFFFF):
            raise self._damaged(position)
        if position + size > self._size:
            return None
        body = self._read(position + _HEADER.size, size - _HEADER.size)
        if self._has_checksums:
            body, checksum = body[:-_CHECKSUM_BYTES], int.from_bytes(body[-_CHECKSUM_BYTES:], "little")
            header = _without_in_use_flag(header) if kind == EventType.FORMAT else header
            if zlib.crc32(body, zlib.crc32(header)) != checksum:
                raise self._damaged(position)
        return _Event(time, kind, server, position + size, body)

    def _read(self, position: int, size: int) -> bytes:
        self._file.seek(position)
        if len(data := self._file.read(size)) < size:
            raise self._damaged(position)
        return data

    def _unpack(self, layout: str, event: _Event) -> tuple[int, ...]:
        try:
            return struct.unpack_from(layout, event.body)
        except struct.error:
            raise self._damaged(event.end) from None

    def _damaged(self, position: int) -> LogDamaged:
        return LogDamaged(
            msg(
                "mariadb_replay.log_damaged",
                "binary log {name} is damaged at position {position}",
                name=str(self.name),
                position=position,
            )
        )


def _without_in_use_flag(event: bytes) -> bytes:
    return event[:_FLAGS_OFFSET] + bytes([event[_FLAGS_OFFSET] & ~_IN_USE]) + event[_FLAGS_OFFSET + 1 :]
