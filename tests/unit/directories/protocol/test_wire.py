"""Test that every message survives encoding and decoding, and that untrusted bytes do no harm."""

import random
from struct import pack_into

import pytest

from hasys.directories.protocol.changes import ROOT, Attributes, Created, Renamed, Written, XattrChanged
from hasys.directories.protocol.environment_interfaces import Checkpoint, IntentRecord
from hasys.directories.protocol.messages import (
    Applied,
    ApplyFailed,
    CompareParts,
    Hello,
    IntentRecords,
    Listing,
    ListingReply,
    ListingStep,
    Message,
    PartialListing,
    PartsReply,
    PutObject,
    ReadDataAhead,
    SetChanged,
)
from hasys.directories.protocol.storage_interfaces import DigestDepth, ObjectState
from hasys.directories.protocol.wire import LARGEST, FrameDecoder, Malformed, _dataclass_codec, pack
from hasys.model.in_sync_set import CopySet

ID = bytes(range(16))
COPY_SET = CopySet({"n1": "life", "n2": ""}, "n1", 3, 7, 9, "line")
MESSAGES: tuple[Message, ...] = (
    Written(ID, 1 << 40, b"bytes", 5),
    Written(ID, 0, b""),
    Created(ROOT, b"\xff name", ID, 0o100644, 1, 2, -3, target=b"t", xattrs=((b"user.a", b"1"),)),
    Renamed(ROOT, b"a", ID, b"b", ID, b"", exchange=True),
    XattrChanged(ID, b"a", None),
    Hello("shop", COPY_SET, (Checkpoint(b"list", ID),)),
    SetChanged(COPY_SET),
    IntentRecords((IntentRecord(ID, (ROOT, ID), 3, 4, hard_linked=True), IntentRecord(ID))),
    Listing(ID, ListingStep.FILL, DigestDepth.DATA, ((b"a", ID, b"digest"),), first=True, more=False),
    PutObject(ROOT, b"a", ObjectState(ID, 0o40755, Attributes(0o755, 0, 0, None, 1, 2)), may_create=True),
    PutObject(ROOT, b"a", ObjectState(ID, 0o100644, Attributes(0o644, 0, 0, 1, 1, 2)), stays_located=False, data=b"x"),
    ListingReply(ID, (b"a", b"b"), ()),
    ApplyFailed((), "no space left: 한국어"),
    PartialListing(ID, ListingStep.CLEAR, DigestDepth.NONE, ((b"a", ID, b""),), (b"b",)),
    CompareParts(ID, ((4096, 8192),), 4096, bytes(16)),
    PartsReply(ID, 4096, ((4096, 8192),)),
    ReadDataAhead(1, ID, ((0, 1 << 20),)),
    Applied(),
)


def _encode(message: Message, number: int = 0) -> bytes:
    return b"".join(bytes(part) for part in pack(message, number))


def test_messages_round_trip_however_the_stream_is_split() -> None:
    data = b"".join(_encode(message, number) for number, message in enumerate(MESSAGES))
    for size in (1, 7, 100, len(data)):
        decoder = FrameDecoder()
        decoded = [item for offset in range(0, len(data), size) for item in decoder.feed(data[offset : offset + size])]
        assert decoded == list(enumerate(MESSAGES))


@pytest.mark.parametrize("record", [IntentRecord(ID), IntentRecord(ID, (ROOT, ID), 3, 1 << 61, True, b"\xff name")])
def test_records_have_the_encoding_that_their_fields_imply(record: IntentRecord) -> None:
    encode, _ = _dataclass_codec(IntentRecord)
    encode(expected := bytearray(b"\0\0\0\1"), record)
    frame = _encode(IntentRecords((record,)))
    assert frame[13:] == expected
    assert list(FrameDecoder().feed(frame)) == [(0, IntentRecords((record,)))]


def test_file_data_is_not_copied() -> None:
    data = bytearray(b"large")
    assert pack(Written(ID, 0, memoryview(data)))[1].obj is data  # type: ignore[union-attr]
    frame = _encode(Written(ID, 0, data))
    decoder = FrameDecoder()
    buffer = decoder.get_buffer(len(frame))
    buffer[: len(frame)] = frame
    ((_, message),) = decoder.decode(len(frame))
    assert isinstance(message, Written)
    assert isinstance(message.data, memoryview)
    assert message.data.obj is buffer.obj


def test_retained_message_keeps_its_data() -> None:
    decoder = FrameDecoder()
    retained = [message for text in (b"first", b"second") for _, message in decoder.feed(_encode(Written(ID, 0, text)))]
    assert [bytes(message.data) for message in retained if isinstance(message, Written)] == [b"first", b"second"]


def test_oversized_frame_length_is_rejected_before_reading() -> None:
    frame = bytearray(_encode(Applied()))
    pack_into(">I", frame, 0, LARGEST + 1)
    with pytest.raises(Malformed, match=f"exceeds the limit of {LARGEST}"):
        list(FrameDecoder().feed(bytes(frame)))


def test_frame_cannot_announce_more_items_than_it_holds() -> None:
    frame = bytearray(_encode(IntentRecords((IntentRecord(ID),))))
    pack_into(">I", frame, 13, 1 << 31)
    with pytest.raises(Malformed, match="element count exceeds the size of the frame"):
        list(FrameDecoder().feed(bytes(frame)))


def test_corrupted_frames_decode_or_raise_malformed() -> None:
    rng = random.Random(1)
    refused = 0
    for _ in range(3000):
        frame = bytearray(_encode(rng.choice(MESSAGES)))
        for _ in range(rng.randint(1, 4)):
            frame[rng.randrange(4, len(frame))] = rng.randrange(256)
        try:
            list(FrameDecoder().feed(bytes(frame)))
        except Malformed:
            refused += 1
    assert refused > 1000
