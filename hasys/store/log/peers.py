"""The transport's state for another member of the store and for the network paths to it."""

import asyncio
import socket
from dataclasses import dataclass, field

from hasys.config import Member
from hasys.model.cluster_level import describe_too_old
from hasys.portable import sockets
from hasys.store.log.connections import Receiver, Sender

MAX_SEGMENT_BYTES = 1280 - 40 - 20
"""The TCP maximum segment size. Set before connecting, it also limits what the other end sends; see tcp(7)."""


@dataclass(slots=True)
class PeerPath:
    """The path to one peer over one network."""

    address: str
    port: int
    sender: Sender | None = None
    unanswered_since: float = 0.0
    """The time of the first message that was sent since the last one was received on this path, or 0."""
    received_at: float = float("-inf")
    is_open: bool = False
    changed_at: float = 0.0
    """When ``is_open`` last changed, or when dialing started."""
    redial: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the peer has just connected on this network, to dial it without waiting for the backoff."""
    last_error: str = ""
    """The last logged reason why the peer cannot be dialed."""
    refusal: str = ""
    """Why the last connection failed, if the peer responded and one end refused the other's certificate."""


@dataclass(slots=True)
class Peer:
    """Another member of the store."""

    name: str
    paths: list[PeerPath]
    member: Member
    dial_tasks: list[asyncio.Task[None]] = field(default_factory=list)
    receivers: set[Receiver] = field(default_factory=set)
    process_id: int = 0
    """The random ID of the peer's process, from its last ``Hello``."""
    level: int = 0
    """The level that the peer supports, from its last ``Hello``, or 0 if unknown."""
    survivor_generation: int = 0
    """The ID of the peer's generation if that has left this member behind, from its last ``Hello``, or 0."""
    hello_count: int = 0
    """The number of ``Hello`` messages that the peer has sent, including those that were rejected."""
    is_too_old: bool = False
    """Whether the peer's last ``Hello`` was rejected because of its level."""

    @property
    def certificate_error(self) -> str:
        """Why the peer has no connection although it responds, or "" if it is connected or silent."""
        if self.is_too_old and self.is_reachable:
            return describe_too_old(self.name)
        return next((path.refusal for path in self.paths if path.refusal), "")

    @property
    def is_reachable(self) -> bool:
        return any(path.is_open for path in self.paths)


async def open_socket(address: str, port: int) -> socket.socket:
    """Connect with a segment size that keeps the packets of both ends within IPv6's minimum MTU (RFC 8200, section 5).

    The log is then still replicated through a tunnel that drops larger packets.
    """
    sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        sockets.limit_segment_size(sock, MAX_SEGMENT_BYTES)
        await asyncio.get_running_loop().sock_connect(sock, (address, port))
    except BaseException:
        sock.close()
        raise
    return sock


def create_peer(member: Member) -> Peer:
    return Peer(member.name, [PeerPath(address, member.raft_port) for address in member.addresses], member)
