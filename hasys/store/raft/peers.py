"""Another member of the store, and the ways to it."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import dataclass, field

from hasys.config import Member
from hasys.store.raft.links import Receiver, Sender

MAX_SEGMENT_BYTES = 1280 - 40 - 20
"""Bytes. Set before connecting it also limits what the other end sends, tcp(7)."""


@dataclass(slots=True)
class PeerPath:
    """The way to one peer over one network."""

    address: str
    port: int
    sender: Sender | None = None
    unanswered_since: float = 0.0
    """When something was sent first that no message from there has followed; 0: nothing."""
    received_at: float = float("-inf")
    is_open: bool = False
    changed_at: float = 0.0
    """When ``is_open`` changed last, or dialling began."""
    redial: asyncio.Event = field(default_factory=asyncio.Event)
    """The peer has just been heard there: dial without waiting."""
    last_error: str = ""
    """Why it cannot be dialled, as last said in the log."""


@dataclass(slots=True)
class Peer:
    """Another member."""

    name: str
    paths: list[PeerPath]
    member: Member
    dial_tasks: list[asyncio.Task[None]] = field(default_factory=list)
    receivers: set[Receiver] = field(default_factory=set)
    process_id: int = 0
    """Its process, as it said when it greeted last."""
    level: int = 0
    """What it understands, as it said then; 0: not known."""
    certificate_error: str = ""
    """Why it is not reached, when that is the date of a certificate."""

    @property
    def is_reachable(self) -> bool:
        return any(path.is_open for path in self.paths)


async def open_socket(address: str, port: int) -> socket.socket:
    """A connection on which no packet of either end is larger than the smallest MTU of IPv6 (RFC 8200, 5): where a
    tunnel loses larger ones the log still arrives."""
    sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, MAX_SEGMENT_BYTES)
        await asyncio.get_running_loop().sock_connect(sock, (address, port))
    except BaseException:
        sock.close()
        raise
    return sock


def create_peer(member: Member) -> Peer:
    return Peer(member.name, [PeerPath(address, member.raft_port) for address in member.addresses], member)
