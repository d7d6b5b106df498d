"""The write-intent log on disk: the append-only file ``.hasys/lists``.

Entries that are queued while the disk is busy are written together, with one sync. Each entry has a checksum. The last
one may be torn, in which case it was never reported as written. The file is preallocated, so that a sync writes few
blocks and needs no new ones on a full disk.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from struct import Struct
from zlib import crc32

from hasys.directories.fs.syscalls import write_all
from hasys.directories.protocol.environment_interfaces import Callback, Checkpoint, IntentRecord
from hasys.directories.storage.metadata_writer import MetadataWriter

_NAME, _TEMP_NAME = "lists", "lists.new"
PREALLOCATE_BYTES = 1 << 20
"""The amount of zeros that is written ahead of the last entry."""
_HEADER = Struct(">III")
"""The length, the checksum and the kind of an entry."""
_RECORD = Struct(">16sQQBH")
_ID_BYTES = 16
OPEN, NAMELESS, DURABLE, DROP, MERGE, CLEAR, RECORDS = range(1, 8)
"""The kinds of entries. ``NAMELESS`` holds records in the older format, which had no names."""


@dataclass(slots=True)
class _Segment:
    """The encoded records that were logged between one checkpoint and the next."""

    checkpoint: Checkpoint
    durable: bool = False
    records: set[bytes] = field(default_factory=set)


class IntentLogFile:
    """Implements :class:`hasys.directories.protocol.environment_interfaces.WriteIntentLog`."""

    def __init__(self, dir_fd: int, writer: MetadataWriter) -> None:
        """Open and load the log. ``dir_fd`` is the replica's ``.hasys`` directory. Raises ``OSError``."""
        self._dir_fd = dir_fd
        self._writer = writer
        self._segments: list[_Segment] = []
        self._fd = os.open(_NAME, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600, dir_fd=dir_fd)
        self._end = self._load()
        """The offset of the next entry. From now on, only the writer's thread uses it."""
        self._queued: list[tuple[bytes, Callback]] = []
        self._writes_in_flight = 0
        self._compacted_size = self._size = self._end
        """The size of the log in bytes after the last compaction, and now."""

    def close(self) -> None:
        os.close(self._fd)

    # ------------------------------------------------------------ WriteIntentLog interface
    def durable_checkpoints(self) -> Sequence[Checkpoint]:
        return [segment.checkpoint for segment in self._segments if segment.durable]

    def records_since(self, name: bytes) -> Iterable[IntentRecord]:
        index = self._segment_index(name)
        return (
            ()
            if index is None
            else map(_decode_record, set(chain(*(segment.records for segment in self._segments[index:]))))
        )

    def record_count(self) -> int:
        """Return the number of records in all segments. A record that is in several segments counts once for each."""
        return sum(len(segment.records) for segment in self._segments)

    def add(self, records: Sequence[IntentRecord], on_done: Callback) -> None:
        if not self._segments and not self._writes_in_flight:
            return on_done()
        return self._apply_and_queue_entry(RECORDS, b"".join(map(_encode_record, records)), on_done)

    def open(self, checkpoint: Checkpoint) -> None:
        self._apply_and_queue_entry(OPEN, checkpoint.max_id + checkpoint.name)

    def mark_durable(self, name: bytes, on_done: Callback) -> None:
        self._apply_and_queue_entry(DURABLE, name, on_done)

    def drop_before(self, name: bytes) -> None:
        self._apply_and_queue_entry(DROP, name)

    def merge(self, name: bytes) -> None:
        self._apply_and_queue_entry(MERGE, name)

    def clear(self, on_done: Callback) -> None:
        self._apply_and_queue_entry(CLEAR, b"", on_done)

    # ------------------------------------------------------------ file I/O
    def _apply_and_queue_entry(self, kind: int, body: bytes, on_done: Callback = lambda: None) -> None:
        """Apply an entry in memory, and queue it for writing."""
        self._apply_entry_to_segments(kind, body)
        self._queued.append((_encode_entry(kind, body), on_done))
        if len(self._queued) == 1:
            self._writes_in_flight += 1
            self._writer.submit(self._prepare_write, self._on_written)

    def _prepare_write(self) -> Callable[[], list[Callback]]:
        """Return the job that appends the queued entries, or that compacts the file if it has grown too much."""
        queued, self._queued = self._queued, []
        data, callbacks = b"".join(entry for entry, _ in queued), [callback for _, callback in queued]
        self._size += len(data)
        if self._size < PREALLOCATE_BYTES + 2 * self._compacted_size:
            return partial(self._append, data, callbacks)
        compacted = b"".join(self._compacted_entries())
        self._size = self._compacted_size = len(compacted)
        return partial(self._replace_with_compacted, compacted, data, callbacks)

    def _on_written(self, callbacks: list[Callback]) -> None:
        self._writes_in_flight -= 1
        for callback in callbacks:
            callback()

    def _append(self, data: bytes, callbacks: list[Callback]) -> list[Callback]:
        """Append entries and sync them. This runs in the writer's thread."""
        write_all(self._fd, data, self._end)
        os.fdatasync(self._fd)
        self._end += len(data)
        size = os.fstat(self._fd).st_size
        if size - self._end < PREALLOCATE_BYTES // 16:
            self._preallocate_space(size)
        return callbacks

    def _preallocate_space(self, size: int) -> None:
        with suppress(OSError):  # on a full disk, the remaining preallocated space has to suffice
            os.pwrite(self._fd, bytes(PREALLOCATE_BYTES), size)

    def _replace_with_compacted(self, compacted: bytes, data: bytes, callbacks: list[Callback]) -> list[Callback]:
        """Replace the file with its compacted form, or only append on a full disk. This runs in the writer's thread."""
        flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC | os.O_NOFOLLOW
        try:
            fd = os.open(_TEMP_NAME, flags, 0o600, dir_fd=self._dir_fd)
        except OSError:  # No inode is left.
            return self._append(data, callbacks)
        try:
            write_all(fd, compacted + bytes(PREALLOCATE_BYTES), 0)
            os.fsync(fd)
        except OSError:
            os.close(fd)
            os.unlink(_TEMP_NAME, dir_fd=self._dir_fd)
            return self._append(data, callbacks)
        os.rename(_TEMP_NAME, _NAME, src_dir_fd=self._dir_fd, dst_dir_fd=self._dir_fd)
        os.fsync(self._dir_fd)
        old, self._fd, self._end = self._fd, fd, len(compacted)
        os.close(old)
        return callbacks

    def _compacted_entries(self) -> Iterable[bytes]:
        for segment in self._segments:
            yield _encode_entry(OPEN, segment.checkpoint.max_id + segment.checkpoint.name)
            yield _encode_entry(RECORDS, b"".join(segment.records))
            if segment.durable:
                yield _encode_entry(DURABLE, segment.checkpoint.name)

    def _load(self) -> int:
        """Replay the file, and return the offset of the next entry.

        A torn entry at that offset is overwritten with zeros.
        """
        raw = os.pread(self._fd, os.fstat(self._fd).st_size, 0)
        offset = 0
        while offset + _HEADER.size <= len(raw):
            length, checksum, kind = _HEADER.unpack_from(raw, offset)
            body = raw[offset + _HEADER.size : offset + _HEADER.size + length]
            if not kind or len(body) != length or crc32(body, kind) != checksum:
                break
            self._apply_entry_to_segments(kind, body)
            offset += _HEADER.size + length
        if any(raw[offset:]) or not raw:
            write_all(self._fd, bytes(len(raw) - offset), offset)
            self._preallocate_space(len(raw))
            os.fsync(self._fd)
            os.fsync(self._dir_fd)
        return offset

    # ------------------------------------------------------------ replaying entries
    def _apply_entry_to_segments(self, kind: int, body: bytes) -> None:
        segments = self._segments
        if kind == OPEN:
            segments.append(_Segment(Checkpoint(body[_ID_BYTES:], body[:_ID_BYTES])))
        elif kind == RECORDS and segments:
            segments[-1].records.update(_split_records(body))
        elif kind == NAMELESS and segments:
            segments[-1].records.update(record + b"\0" for record in _split_records(body, named=False))
        elif kind == CLEAR:
            segments.clear()
        elif (index := self._segment_index(body)) is not None:
            if kind == DURABLE:
                segments[index].durable = True
            elif kind == DROP:
                del segments[:index]
            elif kind == MERGE:
                merged = segments.pop(index)
                if index:
                    segments[index - 1].records |= merged.records

    def _segment_index(self, name: bytes) -> int | None:
        return next((i for i, segment in enumerate(self._segments) if segment.checkpoint.name == name), None)


def _encode_entry(kind: int, body: bytes) -> bytes:
    return _HEADER.pack(len(body), crc32(body, kind), kind) + body


def _encode_record(record: IntentRecord) -> bytes:
    header = _RECORD.pack(
        record.id, record.first_extent, record.extent_count, record.hard_linked, len(record.ancestors)
    )
    return b"".join((header, *record.ancestors, bytes((len(record.name),)), record.name))


def _split_records(body: bytes, named: bool = True) -> Iterable[bytes]:
    offset = 0
    while offset < len(body):
        (*_, depth) = _RECORD.unpack_from(body, offset)
        end = offset + _RECORD.size + depth * _ID_BYTES
        if named:
            end += 1 + body[end]
        yield body[offset:end]
        offset = end


def _decode_record(packed: bytes) -> IntentRecord:
    id, first, count, linked, depth = _RECORD.unpack_from(packed)
    offset = _RECORD.size
    ancestors = tuple(packed[offset + i * _ID_BYTES : offset + (i + 1) * _ID_BYTES] for i in range(depth))
    return IntentRecord(id, ancestors, first, count, bool(linked), packed[offset + depth * _ID_BYTES + 1 :])
