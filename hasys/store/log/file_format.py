"""The on-disk formats of the journal, the snapshot and the sync markers, and their validation on reading.

The journal is a header with a random salt, followed by batches. A batch is one group commit, and is written only after
the previous batch was synced. A power failure can therefore damage only the last batch: a damaged batch that is
followed by an intact one is corruption, not a torn tail. Every checksum includes the salt, so that a client's data
cannot pass for a batch.

The sync markers are slots in a small file next to the journal. Each identifies a journal by its salt and holds the
serial number of the newest batch that was reported as durable. This distinguishes a journal that has lost durable
batches at its end from a torn tail.
"""

import os
import struct
import zlib
from dataclasses import dataclass

from hasys.model.coded_messages import msg

JOURNAL_MAGIC = b"hasysjr1"
SNAPSHOT_MAGIC = b"hasyssn1"
SALT_SIZE = 8
_HEADER = struct.Struct(">8s8sI")  # magic, salt, checksum of both
_BATCH = struct.Struct(">IIQ")  # payload length, checksum, serial number
_MARKER = struct.Struct(">8sQI")  # salt, serial number, checksum of both
MARKER_SLOT_BYTES = 512
"""Distance between slots. Each has its own sector, so that a torn write of one leaves the others intact."""
MARKER_SLOTS = 4
_SNAPSHOT = struct.Struct(">8sIQQQ")  # magic, checksum of the rest, index, term, length
_PAIR = struct.Struct(">QQ?")  # generation, index, whether the log was lost; the peer's name and a checksum follow


class CorruptData(Exception):
    """Data that was once synced cannot be read back, so this member has lost part of its persistent state."""


@dataclass(frozen=True, slots=True)
class SnapshotFile:
    """A snapshot of the state machine after entry ``index``."""

    index: int
    term: int
    data: bytes


def new_salt() -> bytes:
    return os.urandom(SALT_SIZE)


@dataclass(frozen=True, slots=True)
class DurableBatchMarker:
    """A sync marker, which records how many batches (``serial``) of a journal were last reported as durable.

    ``salt`` is the random value that identifies the journal file.
    """

    slot: int
    salt: bytes
    serial: int


def encode_marker(salt: bytes, serial: int) -> bytes:
    """Encode one slot of the sync marker file, which records how many batches of a journal are durable."""
    fields = salt + struct.pack(">Q", serial)
    return _MARKER.pack(salt, serial, zlib.crc32(fields))


def new_marker_file(salt: bytes) -> bytes:
    """Return the content of a new sync marker file, which says that no batch of the journal is durable yet.

    The marker is in slot 0, and identifies the journal by ``salt``.
    """
    return encode_marker(salt, 0).ljust(MARKER_SLOTS * MARKER_SLOT_BYTES, b"\0")


def decode_markers(data: bytes) -> list[DurableBatchMarker]:
    """Return the intact sync markers in a marker file. Each records how many batches of a journal are durable.

    A slot that was being written during a power failure is left out; another slot then identifies the journal.
    """
    markers: list[DurableBatchMarker] = []
    for slot in range(min(MARKER_SLOTS, len(data) // MARKER_SLOT_BYTES)):
        salt, serial, checksum = _MARKER.unpack_from(data, slot * MARKER_SLOT_BYTES)
        if checksum == zlib.crc32(salt + struct.pack(">Q", serial)):
            markers.append(DurableBatchMarker(slot, salt, serial))
    return markers


@dataclass(frozen=True, slots=True)
class PairMark:
    """Says that this member and ``peer`` are the only voters (:mod:`hasys.store.raft.pair_vote`)."""

    peer: str
    generation_id: int
    index: int
    """An entry that the two have committed."""
    is_log_lost: bool = False
    """Whether this member's log has been quarantined since, as opposed to given up for another generation."""


def encode_pair_mark(mark: PairMark | None) -> bytes:
    if mark is None:
        return b""
    fields = _PAIR.pack(mark.generation_id, mark.index, mark.is_log_lost) + mark.peer.encode()
    return fields + zlib.crc32(fields).to_bytes(4, "big")


def decode_pair_mark(data: bytes) -> PairMark | None:
    """Return None if there is no intact mark. It is then written again from the log."""
    fields, checksum = data[:-4], int.from_bytes(data[-4:], "big")
    if len(fields) < _PAIR.size or checksum != zlib.crc32(fields):
        return None
    return PairMark(fields[_PAIR.size :].decode(), *_PAIR.unpack_from(fields))


def salt_of(data: bytes) -> bytes:
    """Return the random salt from a journal's header, which identifies the file and is part of its checksums."""
    return data[len(JOURNAL_MAGIC) : len(JOURNAL_MAGIC) + SALT_SIZE]


def encode_header(salt: bytes) -> bytes:
    return _HEADER.pack(JOURNAL_MAGIC, salt, zlib.crc32(JOURNAL_MAGIC + salt))


def encode_batch(salt: bytes, serial: int, payload: bytes) -> bytes:
    """Return the bytes of one group commit."""
    return _BATCH.pack(len(payload), _batch_checksum(salt, serial, payload), serial) + payload


def decode_journal(data: bytes) -> list[bytes]:
    """Return the payload of every intact batch, ignoring a torn tail. Raises :class:`CorruptData`."""
    if len(data) < _HEADER.size:
        raise CorruptData(msg("raft_journal.no_header", "the journal has no header"))
    magic, salt, checksum = _HEADER.unpack_from(data)
    if magic != JOURNAL_MAGIC or checksum != zlib.crc32(magic + salt):
        raise CorruptData(msg("raft_journal.header_damaged", "the journal header is damaged"))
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
        raise CorruptData(
            msg(
                "raft_journal.first_batch_damaged",
                "the first batch of the journal, which was written with the file, is damaged",
            )
        )
    return payloads


def _read_batch(data: bytes, offset: int, salt: bytes, serial: int) -> bytes | None:
    """Return the payload of the batch at ``offset``, or None if the batch is incomplete or damaged."""
    if offset + _BATCH.size > len(data):
        return None
    length, checksum, stored_serial = _BATCH.unpack_from(data, offset)
    start = offset + _BATCH.size
    if stored_serial != serial or start + length > len(data):
        return None
    payload = data[start : start + length]
    return payload if checksum == _batch_checksum(salt, serial, payload) else None


def _check_torn_tail(data: bytes, damaged_at: int, salt: bytes, serial: int) -> None:
    """Raise :class:`CorruptData` if an intact batch follows the damaged one.

    The next batch's serial number is known, so only a few positions need a checksum.
    """
    next_serial = struct.pack(">Q", serial + 1)
    offset = data.find(next_serial, damaged_at + 1)
    while offset != -1:
        start = offset - (_BATCH.size - len(next_serial))
        if start > damaged_at and _read_batch(data, start, salt, serial + 1) is not None:
            raise CorruptData(
                msg(
                    "raft_journal.damaged",
                    "the journal is damaged at byte {offset}, before data that was synced later",
                    offset=damaged_at,
                )
            )
        offset = data.find(next_serial, offset + 1)


def _batch_checksum(salt: bytes, serial: int, payload: bytes) -> int:
    return zlib.crc32(payload, zlib.crc32(salt + struct.pack(">Q", serial)))


def encode_snapshot(snapshot: SnapshotFile) -> bytes:
    fields = struct.pack(">QQQ", snapshot.index, snapshot.term, len(snapshot.data))
    checksum = zlib.crc32(snapshot.data, zlib.crc32(fields))
    return _SNAPSHOT.pack(SNAPSHOT_MAGIC, checksum, snapshot.index, snapshot.term, len(snapshot.data)) + snapshot.data


def decode_snapshot(data: bytes) -> SnapshotFile:
    """Parse a snapshot file. Raises :class:`CorruptData`: the file is replaced atomically, so it is never torn."""
    if len(data) < _SNAPSHOT.size:
        raise CorruptData(msg("raft_journal.snapshot_truncated", "the snapshot is truncated"))
    magic, checksum, index, term, length = _SNAPSHOT.unpack_from(data)
    body = data[_SNAPSHOT.size :]
    fields = struct.pack(">QQQ", index, term, length)
    if magic != SNAPSHOT_MAGIC or len(body) != length or checksum != zlib.crc32(body, zlib.crc32(fields)):
        raise CorruptData(msg("raft_journal.snapshot_damaged", "the snapshot is damaged"))
    return SnapshotFile(index, term, body)
