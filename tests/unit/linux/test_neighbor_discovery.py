"""Tests that an ARP listener drains its whole socket buffer in one probe round."""

import ipaddress

from hasys.linux.neighbor_discovery import ArpListener
from hasys.model import arp

OWN_MAC, OTHER_MAC = b"\x02\0\0\0\0\x01", b"\x02\0\0\0\0\x02"
BUFFERED_FRAMES = 300
"""More frames than a packet socket holds by default (208 KiB at 768 bytes each)."""


class FakeSocket:
    """A non-blocking socket with queued frames."""

    def __init__(self, frames: list[bytes]) -> None:
        self._frames = iter(frames)

    def recv(self, size: int) -> bytes:
        try:
            return next(self._frames)[:size]
        except StopIteration:
            raise BlockingIOError from None


def frame(sender: str, operation: int, mac: bytes) -> bytes:
    packed = ipaddress.IPv4Address(sender).packed
    return arp.build_frame(operation, mac, packed, packed)


def test_reply_is_received_behind_full_buffer_of_other_frames() -> None:
    noise = [frame("192.0.2.77", arp.REQUEST, OTHER_MAC)] * BUFFERED_FRAMES
    listener = ArpListener.__new__(ArpListener)
    listener.socket = FakeSocket([*noise, frame("192.0.2.1", arp.REPLY, OWN_MAC)])  # type: ignore[assignment]
    assert [claim.address for claim in listener.receive()][-1] == "192.0.2.1"
