"""The write-intent log on disk: the append-only file ``.hasys/lists``.

Entries that are queued while the disk is busy are written together, with one sync. Each entry has a checksum, and each
write ends with an entry that numbers it. The last write may be torn, in which case it was never reported as written. A
bad entry before the end of a complete write is damage, and such a log proves nothing.

The file is preallocated, so that a sync writes few blocks and needs no new ones on a full disk.
"""

import os
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from struct import Struct
from zlib import crc32

from hasys.directories.fs.syscalls import write_all
from hasys.directories.protocol.environment_interfaces import Callback, Checkpoint, IntentRecord, ProgressCounter
from hasys.directories.storage.metadata_writer import MetadataWriter

_NAME, _TEMP_NAME = "lists", "lists.new"
PREALLOCATE_BYTES = 1 << 20
"""The amount of zeros that is written ahead of the last entry."""
_HEADER = Struct(">III")
"""The length, the checksum and the kind of an entry."""
_RECORD = Struct(">16sQQBH")
_ID_BYTES = 16
OPEN, NAMELESS, DURABLE, DROP, MERGE, CLEAR, RECORDS, END, COUNTERS = range(1, 10)
"""The kinds of entries. ``NAMELESS`` holds records in the older format, which had no names.

``END`` holds the serial number of a write, and ``COUNTERS`` all progress counters. Earlier releases ignore both.
"""
_COUNTER = Struct(">QQB")
"""The count, the time and the length of the node's name, which follows."""
_SERIAL_BYTES = 8
_END_HEADER = re.compile(_SERIAL_BYTES.to_bytes(4, "big") + b"(?=...." + END.to_bytes(4, "big") + b")", re.DOTALL)


@dataclass(slots=True)
class _Segment:
    """The encoded records that were logged between one checkpoint and the next."""

    checkpoint: Checkpoint
    durable: bool = False
    records: set[bytes] = field(default_factory=set)


class IntentLogFile:
    """Implements :class:`hasys.directories.protocol.environment_interfaces.WriteIntentLog`."""

    def __init__(self, dir_fd: int, writer: MetadataWriter, min_serial: int = 0) -> None:
        """Open and load the log. ``dir_fd`` is the replica's ``.hasys`` directory. Raises ``OSError``.

        ``min_serial`` is the number of a write that was confirmed.
        """
        self._dir_fd = dir_fd
        self._writer = writer
        self._segments: list[_Segment] = []
        self.counters: Mapping[str, ProgressCounter] = {}
        self._serial = 0
        self.confirmed_serial = 0
        """The number of the last write that this process has confirmed."""
        self.is_damaged = False
        """Whether the file may have lost confirmed entries. The log then starts empty."""
        self._damaged_bytes = 0
        """The size of a damaged file, until the first write erases it."""
        self._fd = os.open(_NAME, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600, dir_fd=dir_fd)
        try:
            self._end = self._load(min_serial)
            """The offset of the next entry. From now on, only the writer's thread uses it."""
        except BaseException:
            os.close(self._fd)
            raise
        self.counts_at_open = {node: counter.count for node, counter in self.counters.items()}
        """Even a damaged log has them, because it may be outdated together with the files."""
        if self.is_damaged:
            self.counters = {}
        self._queued: list[tuple[bytes, Callback]] = []
        self._writes_in_flight = 0
        self._compacted_size = self._size = self._end
        """The size of the log in bytes after the last compaction, and now."""

    def close(self) -> None:
        os.close(self._fd)

    # ------------------------------------------------------------ WriteIntentLog interface
    def store_counters(self, counters: Mapping[str, ProgressCounter], on_done: Callback) -> None:
        self._apply_and_queue_entry(COUNTERS, _encode_counters(counters), on_done)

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
        self._serial += 1
        end = _encode_entry(END, self._serial.to_bytes(_SERIAL_BYTES, "big"))
        data, callbacks = b"".join(entry for entry, _ in queued) + end, [callback for _, callback in queued]
        self._size += len(data)
        if self._size < PREALLOCATE_BYTES + 2 * self._compacted_size:
            return partial(self._append, data, callbacks)
        compacted = b"".join(self._compacted_entries()) + end
        self._size = self._compacted_size = len(compacted)
        return partial(self._replace_with_compacted, compacted, data, callbacks)

    def _on_written(self, callbacks: list[Callback]) -> None:
        self._writes_in_flight -= 1
        self.confirmed_serial = self._serial  # The writer prepares the next write only after this call.
        for callback in callbacks:
            callback()

    def _append(self, data: bytes, callbacks: list[Callback]) -> list[Callback]:
        """Append entries and sync them. This runs in the writer's thread."""
        if self._damaged_bytes:
            # The first entry goes first. Otherwise a power loss could leave a beginning that looks complete.
            for size in (min(_HEADER.size, self._damaged_bytes), self._damaged_bytes):
                write_all(self._fd, bytes(size), 0)
                os.fdatasync(self._fd)
            self._damaged_bytes = 0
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
        self._damaged_bytes = 0
        os.close(old)
        return callbacks

    def _compacted_entries(self) -> Iterable[bytes]:
        for segment in self._segments:
            yield _encode_entry(OPEN, segment.checkpoint.max_id + segment.checkpoint.name)
            yield _encode_entry(RECORDS, b"".join(segment.records))
            if segment.durable:
                yield _encode_entry(DURABLE, segment.checkpoint.name)
        if self.counters:
            yield _encode_entry(COUNTERS, _encode_counters(self.counters))

    def _load(self, min_serial: int) -> int:
        """Replay the file, and return the offset of the next entry.

        A torn write at that offset is overwritten with zeros.
        """
        raw = os.pread(self._fd, os.fstat(self._fd).st_size, 0)
        offset = 0
        while (entry := _decode_entry(raw, offset)) is not None:
            kind, body = entry
            if kind == END:
                self._serial = int.from_bytes(body, "big")
            else:
                self._apply_entry_to_segments(kind, body)
            offset += _HEADER.size + len(body)
        has_tail = raw[offset:] != bytes(len(raw) - offset)
        # An earlier release has numbered no write, so nothing shows that its tail is merely torn.
        if self._serial < min_serial or (has_tail and (not self._serial or _has_end_entry(raw, offset))):
            self.is_damaged, self._damaged_bytes, self._serial = True, len(raw), max(self._serial, min_serial)
            self._segments.clear()
            has_tail, offset = False, 0
        if has_tail or not raw:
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
        elif kind == COUNTERS:
            self.counters = dict(_decode_counters(body))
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


def _decode_entry(raw: bytes, offset: int) -> tuple[int, bytes] | None:
    """Return the kind and the body of the entry at an offset, or None if no intact one is there."""
    if offset + _HEADER.size > len(raw):
        return None
    length, checksum, kind = _HEADER.unpack_from(raw, offset)
    body = raw[offset + _HEADER.size : offset + _HEADER.size + length]
    return (kind, body) if kind and len(body) == length and crc32(body, kind) == checksum else None


def _has_end_entry(raw: bytes, offset: int) -> bool:
    """Return whether a write ends after this offset."""
    return any(_decode_entry(raw, match.start()) for match in _END_HEADER.finditer(raw, offset))


def _encode_counters(counters: Mapping[str, ProgressCounter]) -> bytes:
    names = ((node.encode(), counter) for node, counter in counters.items())
    return b"".join(_COUNTER.pack(counter.count, counter.time, len(name)) + name for name, counter in names)


def _decode_counters(body: bytes) -> Iterable[tuple[str, ProgressCounter]]:
    offset = 0
    while offset < len(body):
        count, time, length = _COUNTER.unpack_from(body, offset)
        offset += _COUNTER.size + length
        yield body[offset - length : offset].decode(), ProgressCounter(count, time)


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
