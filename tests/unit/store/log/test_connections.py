"""Test the dialing end of a peer connection: its buffer limits, and how it treats data from the peer."""

import asyncio
from typing import cast

import pytest

from hasys.store.log.connections import (
    MAX_BULK_QUEUE_BYTES,
    MAX_REFUSAL_BYTES,
    MAX_URGENT_BACKLOG_BYTES,
    WRITE_HIGH_BYTES,
    NotAMember,
    PeerRejected,
    Sender,
    encode_frame,
)
from hasys.v1 import raft_pb2 as pb
from tests.proofs import proves

pytestmark = pytest.mark.anyio


class FakeConnection:
    """A TLS connection to n2 that buffers all writes and never transmits them."""

    def __init__(self) -> None:
        self.unsent = 0
        self.aborted = False

    def get_extra_info(self, name: str) -> object:
        subject = ((("organizationalUnitName", "node"),), (("commonName", "n2"),))
        return {"subject": subject} if name == "peercert" else None

    def set_write_buffer_limits(self, high: int, low: int) -> None: ...

    def get_write_buffer_size(self) -> int:
        return self.unsent

    def is_closing(self) -> bool:
        return self.aborted

    def write(self, data: bytes) -> None:
        self.unsent += len(data)

    def abort(self) -> None:
        self.aborted = True


def connected_sender() -> tuple[Sender, FakeConnection]:
    sender, connection = Sender("n2", lambda: pb.Hello(name="n1"), lambda: None), FakeConnection()
    sender.connection_made(cast(asyncio.Transport, connection))
    return sender, connection


async def test_greeting_has_the_state_at_the_end_of_the_dial() -> None:
    state, connection, frames = {"never_served": True}, FakeConnection(), []
    sender, connection.write = Sender("n2", lambda: pb.Hello(name="n1", **state), lambda: None), frames.append
    state["never_served"] = False
    sender.connection_made(cast(asyncio.Transport, connection))
    assert frames == [encode_frame(pb.Hello(name="n1"))]


@proves("T24")
async def test_buffers_stay_bounded_when_peer_does_not_read() -> None:
    sender, connection = connected_sender()
    sender.pause_writing()  # as asyncio does at WRITE_HIGH_BYTES
    connection.unsent = WRITE_HIGH_BYTES
    block = bytes(1024 * 1024)
    assert [sender.send(block, bulk=True) for _ in range(20)] == [True] * 16 + [False] * 4
    assert sender._queued_bytes == MAX_BULK_QUEUE_BYTES
    urgent = bytes(100 * 1024)
    accepted = [sender.send(urgent, bulk=False) for _ in range(20)]
    assert connection.unsent <= MAX_URGENT_BACKLOG_BYTES + len(urgent)
    assert accepted[0], "heartbeats do not stand behind bulk"
    assert not accepted[-1]


async def test_refusal_frame_closes_connection_with_not_a_member() -> None:
    sender, connection = connected_sender()
    sender.data_received(encode_frame(pb.Refusal(no_member=True)))
    assert isinstance(await sender.closed, NotAMember)
    assert connection.aborted


@proves("T26")
@pytest.mark.parametrize(
    "data",
    [
        encode_frame(pb.Refusal()),
        encode_frame(pb.Message(term=7)),
        b"\x00\x00\x00\x02\xff\xff",
        (MAX_REFUSAL_BYTES + 1).to_bytes(4, "big"),
        b"\xff\xff\xff\xff",
    ],
    ids=["no reason", "a message", "no protobuf", "too long", "far too long"],
)
async def test_any_other_data_from_peer_closes_connection(data: bytes) -> None:
    sender, connection = connected_sender()
    sender.data_received(data)
    error = await sender.closed
    assert isinstance(error, PeerRejected)
    assert not isinstance(error, NotAMember)
    assert connection.aborted
