"""Encode and decode replication messages.

The encoding of each message is derived from the types of its fields, so there is no separate schema to maintain. A
frame consists of its length, its kind, its sequence number and the fields. Every length is validated before it is used.
File data, which is nearly all of the traffic, is not copied during encoding or decoding.

The native fast path looks up ``LARGEST``, ``Malformed`` and ``unpack`` by name.
"""

import struct
from collections.abc import Callable, Iterator, Mapping
from dataclasses import fields, is_dataclass
from enum import IntEnum
from types import UnionType
from typing import Any, Final, TypeAliasType, get_args, get_origin, get_type_hints

from hasys.directories.protocol import changes, messages
from hasys.directories.protocol.changes import Written
from hasys.directories.protocol.environment_interfaces import Buffer, IntentRecord
from hasys.directories.protocol.messages import Message
from hasys.model.errors import HasysError

LARGEST: Final = 4 << 20
"""The maximum size of a frame in bytes, excluding its header."""
_BUFFER_BYTES = (1 << 20) + 4096
"""The minimum size of a receive buffer. The largest FUSE write fits into it, with some room to spare."""
_HEADER = struct.Struct(">IBQ")
_WRITTEN = struct.Struct(">16sqq")
_WRITTEN_FRAME = struct.Struct(">IBQ16sqq")
_LENGTH = struct.Struct(">I")
_NUMBER = struct.Struct(">q")
_RECORD_NUMBERS = struct.Struct(">qq?I")
"""The fields of an ``IntentRecord`` from ``first_extent`` to the length of its name."""

_KINDS: Final[Mapping[int, type]] = {
    1: changes.Written,
    2: changes.Created,
    3: changes.Linked,
    4: changes.Removed,
    5: changes.Renamed,
    6: changes.Allocated,
    7: changes.AttributesChanged,
    8: changes.XattrChanged,
    20: messages.Hello,
    21: messages.Located,
    22: messages.Forgotten,
    23: messages.IntentRecords,
    24: messages.Flush,
    25: messages.StartCheckpoint,
    26: messages.TruncateLog,
    27: messages.MergeSegment,
    28: messages.SetChanged,
    29: messages.StartResync,
    30: messages.Listing,
    31: messages.PutObject,
    32: messages.CompareBlock,
    33: messages.Ping,
    34: messages.BeginBatch,
    35: messages.FullListing,
    36: messages.AbsentNames,
    37: messages.CommitBatch,
    38: messages.Unchanged,
    39: messages.OpenSegment,
    40: messages.SegmentsDurable,
    41: messages.ExclusionsInUse,
    42: messages.PartialListing,
    43: messages.CompareParts,
    44: messages.ReadDataAhead,
    45: messages.ReadEntriesAhead,
    46: messages.ListAhead,
    47: messages.CompareEntries,
    50: messages.HelloReply,
    51: messages.StaleGeneration,
    52: messages.Applied,
    53: messages.ApplyFailed,
    54: messages.Flushed,
    55: messages.CheckpointDurable,
    56: messages.SetStored,
    57: messages.ListingReply,
    58: messages.CompareReply,
    59: messages.Alive,
    60: messages.ReplicaFailed,
    61: messages.BatchProgress,
    65: messages.PartsReply,
    66: messages.ReadAheadDone,
    67: messages.EntriesReply,
    70: messages.VerificationState,
    71: messages.ResyncBase,
    72: messages.FileProgress,
    73: messages.RemainingExtents,
    74: messages.CheckCounter,
    75: messages.AdvanceCounter,
    76: messages.CounterStored,
}


class Malformed(HasysError):
    """The data is not a valid message, so the connection can no longer be used."""


def pack(message: Message, number: int = 0) -> tuple[Buffer, ...]:
    """Encode a message, and return the buffers that make up its frame."""
    if type(message) is Written:
        size = len(message.data)
        header = _WRITTEN_FRAME.pack(_WRITTEN.size + size, 1, number, message.id, message.offset, message.mtime)
        return header, message.data
    kind, encode = _PACKERS[type(message)]
    if kind in _EMPTY_MESSAGES:
        return (_HEADER.pack(0, kind, number),)
    out = bytearray(_HEADER.size)
    encode(out, message)
    _HEADER.pack_into(out, 0, len(out) - _HEADER.size, kind, number)
    return (out,)


def unpack(kind: int, body: memoryview) -> Message:
    """Decode the body of a frame. Raises :class:`Malformed`."""
    if kind == 1:
        if len(body) < _WRITTEN.size:
            raise Malformed("write frame is shorter than its header")
        id, offset, mtime = _WRITTEN.unpack_from(body)
        return Written(id, offset, body[_WRITTEN.size :], mtime)
    if not len(body) and kind in _EMPTY_MESSAGES:
        return _EMPTY_MESSAGES[kind]
    decode = _UNPACKERS.get(kind)
    if decode is None:
        raise Malformed(f"unknown message kind {kind}")
    reader = _FrameFieldReader(body)
    message: Message = decode(reader)
    if reader.position != reader.size:
        raise Malformed(f"{type(message).__name__} is longer than its fields")
    return message


class FrameDecoder:
    """Splits a byte stream into messages.

    The caller writes incoming data into the buffer that :meth:`get_buffer` returns. Decoded messages refer to that
    buffer. While a message is in use, its buffer is left alone and new data goes into another one.
    """

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._view = memoryview(self._buffer)
        self._start = self._end = 0
        """The bounds of the data that has been received but not decoded yet."""
        self._needed = _HEADER.size

    def get_buffer(self, min_size: int) -> memoryview:
        """Return a buffer for at least ``min_size`` bytes of incoming data."""
        if self._end and self._start == self._end:
            self._start = self._end = 0
            self._view.release()
            if not _has_no_memoryviews(self._buffer):
                self._buffer = bytearray()
            self._view = memoryview(self._buffer)
        if len(self._view) - self._end < min_size or len(self._view) - self._start < self._needed:
            rest = self._view[self._start : self._end]
            self._buffer = bytearray(max(_BUFFER_BYTES, self._needed, len(rest)) + min_size)
            self._view = memoryview(self._buffer)
            self._view[: len(rest)] = rest
            self._start, self._end = 0, len(rest)
        return self._view[self._end :]

    def decode(self, size: int) -> Iterator[tuple[int, Message]]:
        """Decode ``size`` new bytes in the buffer, and yield the sequence number and the message of each complete
        frame.
        """
        self._end += size
        while self._end - self._start >= self._needed:
            view, start = self._view, self._start + _HEADER.size
            length, kind, number = _HEADER.unpack_from(view, self._start)
            if length > LARGEST:
                raise Malformed(f"frame of {length} bytes exceeds the limit of {LARGEST}")
            if self._end - start < length:
                self._needed = _HEADER.size + length
                return
            self._start, self._needed = start + length, _HEADER.size
            yield number, unpack(kind, view[start : start + length])

    def feed(self, data: Buffer) -> Iterator[tuple[int, Message]]:
        """Copy data into the buffer and decode it."""
        self.get_buffer(len(data))[: len(data)] = data
        return self.decode(len(data))


def _has_no_memoryviews(data: bytearray) -> bool:
    """Return whether no memoryview refers to the buffer."""
    try:
        data.append(0)  # a bytearray cannot grow while it has a view
        data.pop()
    except BufferError:
        return False
    return True


class _FrameFieldReader:
    """Reads the fields of a frame sequentially."""

    __slots__ = ("body", "position", "size")

    def __init__(self, body: memoryview) -> None:
        self.body = bytes(body)  # slices of bytes need no further conversion
        self.size = len(body)
        self.position = 0

    def take(self, size: int) -> bytes:
        start = self.position
        end = self.position = start + size
        if end > self.size:
            raise Malformed("a field is longer than its frame")
        return self.body[start:end]

    def read_length(self) -> int:
        return int.from_bytes(self.take(4), "big")

    def number(self) -> int:
        return int.from_bytes(self.take(8), "big", signed=True)

    def bytes(self) -> bytes:
        start = self.position + 4
        end = self.position = start + int.from_bytes(self.body[start - 4 : start], "big")
        if end > self.size or start > self.size:
            raise Malformed("a field is longer than its frame")
        return self.body[start:end]


type _Encoder = Callable[[bytearray, Any], None]
type _Decoder = Callable[[_FrameFieldReader], Any]


def _codec_for_type(hint: Any) -> tuple[_Encoder, _Decoder]:
    """Return the encoder and the decoder for values of a type."""
    if isinstance(hint, TypeAliasType):
        return _codec_for_type(hint.__value__)
    if hint is bytes:
        return _encode_bytes, _FrameFieldReader.bytes
    if hint is str:
        return lambda out, value: _encode_bytes(out, value.encode()), _decode_text
    if hint is bool:
        return lambda out, value: out.append(value), lambda reader: reader.take(1)[0] != 0
    if hint is int:
        return lambda out, value: out.extend(_NUMBER.pack(value)), _FrameFieldReader.number
    if isinstance(hint, type) and issubclass(hint, IntEnum):
        return lambda out, value: out.append(value), lambda reader: _decode_enum(hint, reader.take(1)[0])
    if hint is IntentRecord:
        return _encode_record, _decode_record
    if is_dataclass(hint):
        return _dataclass_codec(hint)
    origin, args = get_origin(hint), get_args(hint)
    if origin is UnionType and args[1:] == (type(None),):
        return _optional_codec(*_codec_for_type(args[0]))
    if origin is tuple and args[1:] == (...,):
        return _sequence_codec(*_codec_for_type(args[0]))
    if origin is tuple:
        return _tuple_codec([_codec_for_type(arg) for arg in args])
    if origin is Mapping:
        encode, decode = _sequence_codec(*_tuple_codec([_codec_for_type(arg) for arg in args]))
        return lambda out, value: encode(out, tuple(value.items())), lambda reader: dict(decode(reader))
    raise TypeError(f"no codec for {hint}")


def _encode_bytes(out: bytearray, value: bytes) -> None:
    out += _LENGTH.pack(len(value))
    out += value


def _encode_record(out: bytearray, record: IntentRecord) -> None:
    """Encode a record like :func:`_dataclass_codec`, but faster, because each scattered write waits for two."""
    out += _LENGTH.pack(len(record.id)) + record.id + _LENGTH.pack(len(record.ancestors))
    for ancestor in record.ancestors:
        out += _LENGTH.pack(len(ancestor)) + ancestor
    out += _RECORD_NUMBERS.pack(record.first_extent, record.extent_count, record.hard_linked, len(record.name))
    out += record.name


def _decode_record(reader: _FrameFieldReader) -> IntentRecord:
    id = reader.bytes()
    ancestors = tuple([reader.bytes() for _ in range(reader.read_length())])  # The end of the frame bounds this.
    first, count, hard_linked, name_size = _RECORD_NUMBERS.unpack(reader.take(_RECORD_NUMBERS.size))
    return IntentRecord(id, ancestors, first, count, hard_linked, reader.take(name_size))


def _decode_text(reader: _FrameFieldReader) -> str:
    try:
        return str(reader.bytes(), "utf-8")
    except UnicodeDecodeError:
        raise Malformed("string is not valid UTF-8") from None


def _decode_enum(kind: type[IntEnum], value: int) -> IntEnum:
    try:
        return kind(value)
    except ValueError:
        raise Malformed(f"{value} is not a valid {kind.__name__}") from None


def _optional_codec(encode: _Encoder, decode: _Decoder) -> tuple[_Encoder, _Decoder]:
    def encode_optional(out: bytearray, value: Any) -> None:
        out.append(value is not None)
        if value is not None:
            encode(out, value)

    return encode_optional, lambda reader: decode(reader) if reader.take(1)[0] else None


def _sequence_codec(encode: _Encoder, decode: _Decoder) -> tuple[_Encoder, _Decoder]:
    def encode_all(out: bytearray, values: Any) -> None:
        out += _LENGTH.pack(len(values))
        for value in values:
            encode(out, value)

    def decode_all(reader: _FrameFieldReader) -> Any:
        count = reader.read_length()
        if count > reader.size - reader.position:  # every element takes at least one byte
            raise Malformed("element count exceeds the size of the frame")
        return tuple([decode(reader) for _ in range(count)])

    return encode_all, decode_all


def _tuple_codec(codecs: list[tuple[_Encoder, _Decoder]]) -> tuple[_Encoder, _Decoder]:
    def encode_all(out: bytearray, values: Any) -> None:
        for (encode, _), value in zip(codecs, values, strict=True):
            encode(out, value)

    return encode_all, lambda reader: tuple([decode(reader) for _, decode in codecs])


def _dataclass_codec(kind: Any) -> tuple[_Encoder, _Decoder]:
    hints = get_type_hints(kind)
    codecs = [(field.name, *_codec_for_type(hints[field.name])) for field in fields(kind)]

    def encode_all(out: bytearray, value: Any) -> None:
        for name, encode, _ in codecs:
            encode(out, getattr(value, name))

    return encode_all, lambda reader: kind(*[decode(reader) for _, _, decode in codecs])


_CODECS = {number: _codec_for_type(kind) for number, kind in _KINDS.items() if kind is not Written}
_PACKERS = {_KINDS[number]: (number, encode) for number, (encode, _) in _CODECS.items()}
_UNPACKERS = {number: decode for number, (_, decode) in _CODECS.items()}
_EMPTY_MESSAGES: Mapping[int, Message] = {number: kind() for number, kind in _KINDS.items() if not fields(kind)}
"""One shared instance of each message without fields. Most replies are of this kind."""
