"""Test the bookkeeping of connection lists on the sending and the receiving node, and the tickle packet."""

import io
import socket
import struct

import pytest

from hasys.model.icmp import checksum
from hasys.reconciler.connection_sync import receiver, scanner, wire
from hasys.reconciler.connection_sync.receiver import FINAL_LIST_SECONDS, ReceivedLists
from hasys.reconciler.connection_sync.scanner import CLOSED_SECONDS, ConnectionList
from hasys.reconciler.connection_sync.sender import ListDiffer
from hasys.reconciler.connection_sync.wire import Frame, Operation
from hasys.resources.virtual_ip import tickle
from hasys.resources.virtual_ip.connections import pack_address

VIP = "192.0.2.100"
A, B, C = (struct.pack("!HH", 80, port) + pack_address("192.0.2.7") for port in (1, 2, 3))


def test_closed_connection_stays_listed_for_a_while() -> None:
    entry = ConnectionList()
    assert entry.update({A, B}, 0)
    assert not entry.update({A}, 100), "the time counts from the scan that misses the connection"
    assert not entry.update({A}, 100 + CLOSED_SECONDS / 2)
    assert entry.update({A}, 100 + CLOSED_SECONDS)
    assert entry.connections == {A}


def test_sockets_that_a_fence_has_killed_stay_in_the_final_list() -> None:
    entry = ConnectionList()
    entry.update({A, B}, 0)
    entry.update(set(), 1)
    entry.released_at = 2
    entry.update({C}, 100)
    assert entry.connections == {A, B, C}


def test_full_list_prefers_open_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scanner, "MAX_CONNECTIONS", 2)
    entry = ConnectionList()
    entry.update({A}, 0)
    entry.update({B, C}, 0)
    assert entry.connections == {B, C}


def test_only_changes_are_sent_until_the_address_is_held_again() -> None:
    differ, entry = ListDiffer(), ConnectionList(frozenset({A, B}))
    assert list(differ.frames({VIP: entry})) == [Frame(Operation.REPLACE, VIP, {A, B})]
    assert list(differ.frames({VIP: entry})) == []
    entry.connections = frozenset({B, C})
    assert list(differ.frames({VIP: entry})) == [Frame(Operation.REMOVE, VIP, {A}), Frame(Operation.ADD, VIP, {C})]
    assert list(differ.frames({VIP: ConnectionList(frozenset({B}))})) == [Frame(Operation.REPLACE, VIP, {B})]
    assert list(differ.frames({})) == [Frame(Operation.END, VIP)]


def test_repeated_list_reports_only_new_connections() -> None:
    lists = ReceivedLists()
    assert lists.apply("n1", Frame(Operation.REPLACE, VIP, [A, B]), 0) == {A, B}
    assert lists.apply("n1", Frame(Operation.REPLACE, VIP, [B, C]), 0) == {C}
    assert lists.connections(VIP, ["n1"]) == {B, C}


def test_only_final_lists_expire() -> None:
    lists = ReceivedLists()
    for node, connection in (("n1", A), ("n2", B)):
        lists.apply(node, Frame(Operation.ADD, VIP, [connection]), 0)
    lists.end("n1", 10)
    lists.expire(FINAL_LIST_SECONDS, ())
    assert lists.connections(VIP, ["n1", "n2"]) == {A, B}
    lists.expire(FINAL_LIST_SECONDS + 11, ())
    assert lists.connections(VIP, ["n1", "n2"]) == {B}
    lists.expire(0, [VIP])
    assert lists
    lists.apply("n2", Frame(Operation.END, VIP), 0)
    lists.expire(0, [VIP])
    assert not lists


def test_receiver_bounds_what_it_stores_for_a_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(receiver, "MAX_CONNECTIONS_PER_NODE", 2)
    monkeypatch.setattr(receiver, "MAX_LISTS_PER_NODE", 1)
    lists = ReceivedLists()
    lists.apply("n1", Frame(Operation.ADD, VIP, [A]), 0)
    assert not lists.apply("n1", Frame(Operation.ADD, "192.0.2.101", [B]), 0)
    assert not lists.apply("n1", Frame(Operation.ADD, VIP, [B, C]), 0)
    assert lists.count(VIP) == 1


async def decode(data: bytes) -> Frame:
    stream = io.BytesIO(data)

    async def receive_exactly(count: int) -> bytes:
        return stream.read(count)

    return await wire.read_frame(receive_exactly)


@pytest.mark.anyio
async def test_frame_format() -> None:
    frame = Frame(Operation.ADD, VIP, [A])
    assert frame.encode().hex(" ", 2) == "0204 0000 0001 c000 0264 0050 0001 c000 0207"
    assert await decode(frame.encode()) == frame
    frame = Frame(Operation.REMOVE, "2001:db8::1", [bytes(20), bytes(range(20))])
    assert await decode(frame.encode()) == frame


@pytest.mark.anyio
@pytest.mark.parametrize("header", ["09 04 00000000", "01 05 00000000", "01 04 ffffffff"])
async def test_malformed_frame_is_refused(header: str) -> None:
    with pytest.raises(ConnectionError):
        await decode(bytes.fromhex(header))


@pytest.mark.parametrize(("local", "peer"), [(VIP, "255.254.3.9"), ("2001:db8::1", "2001:db8:ffff::fffe")])
@pytest.mark.parametrize("flags", tickle.TICKLE_FLAGS)
def test_tickle_has_a_valid_checksum_and_no_data(local: str, peer: str, flags: int) -> None:
    for port in range(1, 65536, 97):
        segment = tickle.build_segment(pack_address(local), struct.pack("!HH", 443, port) + pack_address(peer), flags)
        assert struct.unpack_from("!HHIIBB", segment) == (443, port, 0, 0, len(segment) << 2, flags)
        pseudo_header = pack_address(local) + pack_address(peer) + struct.pack("!HH", socket.IPPROTO_TCP, len(segment))
        assert checksum(pseudo_header + segment) == 0
