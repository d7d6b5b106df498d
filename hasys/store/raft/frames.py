"""Bytes of the journal file and of the snapshot file: what is written, and what can be trusted when it is read back.

Journal: a header with a random salt, then batches. One batch is one group commit, and the next is written only after
the sync of the one before. So after a power cut at most the last batch can be damaged: a damaged batch with a whole one
behind it is corruption, not a torn tail. The salt, in every checksum, keeps a client's bytes from looking like a batch.

Marks: a small file of slots beside the journal. Each names a journal by its salt, and the serial number of its newest
batch that was announced as durable; so a journal that lacks announced batches at its end is told from a torn tail.
"""

from __future__ import annotations

import os
import struct
import zlib
from dataclasses import dataclass

JOURNAL_MAGIC = b"hasysjr1"
SNAPSHOT_MAGIC = b"hasyssn1"
SALT_SIZE = 8
_HEADER = struct.Struct(">8s8sI")  # magic, salt, checksum of both
_BATCH = struct.Struct(">IIQ")  # length of the payload, checksum, serial number
_MARKER = struct.Struct(">8sQI")  # salt, serial number, checksum of both
MARKER_SLOT_BYTES = 512
"""Bytes from slot to slot: a write of one, torn by a power cut, leaves the others alone."""
MARKER_SLOTS = 4
_SNAPSHOT = struct.Struct(">8sIQQQ")  # magic, checksum of all that follows, index, term, length


class CorruptData(Exception):
    """Data that was once synced cannot be read back: this member has lost part of its memory."""


@dataclass(frozen=True, slots=True)
class SnapshotFile:
    """The state machine after entry ``index``."""

    index: int
    term: int
    data: bytes


def new_salt() -> bytes:
    return os.urandom(SALT_SIZE)


@dataclass(frozen=True, slots=True)
class SyncMarker:
    """The journal with that salt had ``serial`` batches when they were last announced as durable."""

    slot: int
    salt: bytes
    serial: int


def encode_marker(salt: bytes, serial: int) -> bytes:
    """One slot of the file of marks."""
    fields = salt + struct.pack(">Q", serial)
    return _MARKER.pack(salt, serial, zlib.crc32(fields))


def new_marker_file(salt: bytes) -> bytes:
    """A file of marks whose slot 0 says that nothing of the journal with that salt was announced yet."""
    return encode_marker(salt, 0).ljust(MARKER_SLOTS * MARKER_SLOT_BYTES, b"\0")


def decode_markers(data: bytes) -> list[SyncMarker]:
    """The slots that can be read. One that was being written at a power cut cannot; another then names the journal."""
    markers: list[SyncMarker] = []
    for slot in range(min(MARKER_SLOTS, len(data) // MARKER_SLOT_BYTES)):
        salt, serial, checksum = _MARKER.unpack_from(data, slot * MARKER_SLOT_BYTES)
        if checksum == zlib.crc32(salt + struct.pack(">Q", serial)):
            markers.append(SyncMarker(slot, salt, serial))
    return markers


def salt_of(data: bytes) -> bytes:
    """The salt in the header of a journal."""
    return data[len(JOURNAL_MAGIC) : len(JOURNAL_MAGIC) + SALT_SIZE]


def encode_header(salt: bytes) -> bytes:
    return _HEADER.pack(JOURNAL_MAGIC, salt, zlib.crc32(JOURNAL_MAGIC + salt))


def encode_batch(salt: bytes, serial: int, payload: bytes) -> bytes:
    """One group commit as bytes of the file."""
    return _BATCH.pack(len(payload), _checksum(salt, serial, payload), serial) + payload


def decode_journal(data: bytes) -> list[bytes]:
    """The payloads of every whole batch; a torn tail is left out. Raises :class:`CorruptData`."""
    if len(data) < _HEADER.size:
        raise CorruptData("the journal has no header")
    magic, salt, checksum = _HEADER.unpack_from(data)
    if magic != JOURNAL_MAGIC or checksum != zlib.crc32(magic + salt):
        raise CorruptData("the journal's header is damaged")
    payloads: list[bytes] = []
    offset = _HEADER.size
    while offset < len(data):
        payload = _read_batch(data, offset, salt, len(payloads) + 1)
        if payload is None:
            _check_torn_tail(data, offset, salt, len(payloads) + 1)
            break
        payloads.append(payload)
        offset += _BATCH.size + len(payload)
    if not payloads:
        raise CorruptData("the journal's first batch, written with the file, is damaged")
    return payloads


def _read_batch(data: bytes, offset: int, salt: bytes, serial: int) -> bytes | None:
    if offset + _BATCH.size > len(data):
        return None
    length, checksum, stored_serial = _BATCH.unpack_from(data, offset)
    start = offset + _BATCH.size
    if stored_serial != serial or start + length > len(data):
        return None
    payload = data[start : start + length]
    return payload if checksum == _checksum(salt, serial, payload) else None


def _check_torn_tail(data: bytes, damaged_at: int, salt: bytes, serial: int) -> None:
    """Look for the next batch behind the damage. Its serial number is known, so few places need a checksum."""
    next_serial = struct.pack(">Q", serial + 1)
    offset = data.find(next_serial, damaged_at + 1)
    while offset != -1:
        start = offset - (_BATCH.size - len(next_serial))
        if start > damaged_at and _read_batch(data, start, salt, serial + 1) is not None:
            raise CorruptData(f"the journal is damaged at byte {damaged_at}, before data that was synced later")
        offset = data.find(next_serial, offset + 1)


def _checksum(salt: bytes, serial: int, payload: bytes) -> int:
    return zlib.crc32(payload, zlib.crc32(salt + struct.pack(">Q", serial)))


def encode_snapshot(snapshot: SnapshotFile) -> bytes:
    fields = struct.pack(">QQQ", snapshot.index, snapshot.term, len(snapshot.data))
    checksum = zlib.crc32(snapshot.data, zlib.crc32(fields))
    return _SNAPSHOT.pack(SNAPSHOT_MAGIC, checksum, snapshot.index, snapshot.term, len(snapshot.data)) + snapshot.data


def decode_snapshot(data: bytes) -> SnapshotFile:
    """Raises :class:`CorruptData`: a snapshot is replaced atomically, so damage is never a torn write."""
    if len(data) < _SNAPSHOT.size:
        raise CorruptData("the snapshot is too short")
    magic, checksum, index, term, length = _SNAPSHOT.unpack_from(data)
    body = data[_SNAPSHOT.size :]
    fields = struct.pack(">QQQ", index, term, length)
    if magic != SNAPSHOT_MAGIC or len(body) != length or checksum != zlib.crc32(body, zlib.crc32(fields)):
        raise CorruptData("the snapshot is damaged")
    return SnapshotFile(index, term, body)
