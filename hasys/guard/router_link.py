"""Send datagrams through the router, and receive the datagrams of the ``gateway`` policy from every network.

The protocol is in docs/development/architecture/pairs.md.
"""

import ipaddress
import math
import socket
import struct
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import Protocol

from hasys.config import Member
from hasys.guard.event_loop import EventLoop
from hasys.lease.gateway_wire import MAGIC, NO_ROUTER, is_echo
from hasys.linux import router_frames
from hasys.linux.netlink import ETHERNET, RouteNetlink, attach_filter
from hasys.linux.router_frames import ETH_P_ALL, ETH_P_ARP, ETH_P_IP
from hasys.model import arp
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.value_class import value_class

SEARCH_SECONDS = 0.5
"""The interval at which the interface and the router's MAC address are looked up while no echo returns."""
REFRESH_SECONDS = 10.0
"""The interval between ARP requests while echoes return. It lets both nodes notice that the address has moved."""
_MAX_PENDING_ECHOES = 16
_MAX_ARP_ANSWERS = 8
_MAX_BATCH_PACKETS = 256
"""The number of packets that are read at a time, so that a flood cannot delay the guard's timers."""
_RECEIVE_BUFFER_BYTES = 1 << 20
_SOL_PACKET, _PACKET_STATISTICS, _PACKET_IGNORE_OUTGOING, _SO_RCVBUFFORCE = 263, 6, 23, 33


class RouterLink(Protocol):
    """The guard's access to the router. No method blocks or raises."""

    @property
    def router_mac(self) -> bytes:
        """The MAC address to which frames are sent, or six zero bytes while there is none."""

    @property
    def problem(self) -> str:
        """Why no frame can be sent to the router, or ""."""

    @property
    def forwarded_heartbeats(self) -> int:
        """The number of heartbeats that have arrived through the router."""

    def open(self, on_datagram: Callable[[bytes], None]) -> None:
        """Start to pass the payload of each received heartbeat and echo to ``on_datagram``, in order of arrival."""

    def maintain(self, now: float, *, may_change_router: bool) -> None:
        """Find the interface and the router if they are not known. Call this before each heartbeat.

        A known :attr:`router_mac` changes only in a call with ``may_change_router``.
        """

    def send_to_peer(self, payload: bytes) -> bool:
        """Send a datagram to the peer through the router, and return whether the kernel accepted it."""

    def send_to_self(self, payload: bytes) -> None:
        """Send a datagram to this node through the router."""

    def set_peer(self, peer: Member) -> None:
        """Send to these addresses of the peer from now on."""

    def close(self) -> None: ...


class RouterConfig(Protocol):
    """The part of :class:`hasys.config.NodeConfig` that describes the path through the router."""

    @property
    def router(self) -> str: ...

    @property
    def me(self) -> Member: ...

    @property
    def members(self) -> Sequence[Member]: ...


@value_class
class RouterNetwork:
    """This node's interface in the router's subnet, and the addresses of both nodes there."""

    interface: str
    mac: bytes
    address: str
    peer_address: str


def find_router_network(router: str, me: Member, peer: Member) -> RouterNetwork:
    """Find the Ethernet interface on which both members share a subnet with ``router``. Nothing is sent.

    Raises :class:`Refused` if there is none, and ``OSError`` if the interfaces cannot be listed.
    """
    with closing(RouteNetlink()) as route:
        links, addresses = {link.index: link for link in route.links()}, route.addresses()
    for own in addresses:
        link = links.get(own.index)
        if own.address not in me.addresses or link is None or link.hardware != ETHERNET:
            continue
        if ipaddress.ip_address(router) not in own.network:
            continue
        for peer_address in peer.addresses:
            if ipaddress.ip_address(peer_address) in own.network:
                return RouterNetwork(link.name, link.mac, own.address, peer_address)
        raise Refused(
            msg(
                "router.peer_outside_subnet",
                "{node} has no member address in {network}, the subnet of router {router}",
                node=peer.name,
                network=own.network,
                router=router,
            )
        )
    raise Refused(
        msg(
            "router.outside_subnet",
            "no Ethernet interface of {node} has a member address in the subnet of router {router}",
            node=me.name,
            router=router,
        )
    )


class PacketRouterLink:
    """A :class:`RouterLink` on one packet socket, which bypasses the routing table and the host's IP firewall.

    The socket is bound to no interface, so it survives the loss of one. A packet that crosses a bond, a bridge or a
    VLAN is received once per layer. Only the first copy of an echo is passed on.
    """

    def __init__(self, config: RouterConfig, loop: EventLoop) -> None:
        self._router, self._me = config.router, config.me
        self._peer = next(member for member in config.members if member.name != self._me.name)
        self._loop = loop
        self._on_datagram: Callable[[bytes], None] = lambda _payload: None
        self._socket: socket.socket | None = None
        self._network: RouterNetwork | None = None
        self._mac = NO_ROUTER
        self._local_problem = self._send_problem = ""
        self._arp_answers: set[bytes] = set()
        """The MAC addresses in the replies to the last ARP request."""
        self._pending_echoes: deque[bytes] = deque(maxlen=_MAX_PENDING_ECHOES)
        self._last_query = -math.inf
        self._unanswered_echoes = 0
        """The number of echoes that were due since the last one returned."""
        self._has_returned_echo = False
        self.forwarded_heartbeats = self.direct_heartbeats = 0
        """The numbers of received heartbeats that came from the router, and from anywhere else."""

    @property
    def is_open(self) -> bool:
        return self._socket is not None

    @property
    def has_arp_reply(self) -> bool:
        return self._mac != NO_ROUTER

    @property
    def router_mac(self) -> bytes:
        return NO_ROUTER if router_frames.virtual_router_kind(self._mac) else self._mac

    @property
    def interface(self) -> str:
        """The interface in the router's subnet, or "" while there is none."""
        return self._network.interface if self._network else ""

    @property
    def problem(self) -> str:
        if problem := self._local_problem or self._send_problem:
            return problem
        if not self.has_arp_reply:
            return msg("router.no_arp_reply", t"router {self._router} does not answer ARP requests")
        if kind := router_frames.virtual_router_kind(self._mac):
            return msg(
                "router.virtual",
                "router {router} has the MAC address {mac}, which several routers can share ({kind})",
                router=self._router,
                mac=self._mac.hex(":"),
                kind=kind,
            )
        return ""

    def open(self, on_datagram: Callable[[bytes], None]) -> None:
        self._on_datagram = on_datagram
        self._attach()

    def maintain(self, now: float, *, may_change_router: bool) -> None:
        has_moved = self._arp_answers and self._mac not in self._arp_answers
        if has_moved and (may_change_router or self.router_mac == NO_ROUTER):
            self._mac = min(self._arp_answers)  # If several machines answer, both nodes choose the same one.
            self._pending_echoes.clear()
        is_working = self._has_returned_echo and self._unanswered_echoes <= 1
        if now - self._last_query < (REFRESH_SECONDS if is_working else SEARCH_SECONDS):
            return
        self._last_query = now
        self._attach()  # The request must not announce a MAC address that the interface no longer has.
        if (network := self._network) is not None:
            self._arp_answers.clear()
            request = router_frames.build_arp_request(network.mac, network.address, self._router)
            self._send(ETH_P_ARP, arp.BROADCAST, request)

    def send_to_peer(self, payload: bytes) -> bool:
        is_sent = self._network is not None and self._send_udp(self._network.peer_address, self._peer, payload)
        self._has_returned_echo &= is_sent
        return is_sent

    def send_to_self(self, payload: bytes) -> None:
        self._unanswered_echoes += 1
        if self._network is not None and self._send_udp(self._network.address, self._me, payload):
            self._pending_echoes.append(payload)

    def set_peer(self, peer: Member) -> None:
        if peer != self._peer:
            self._peer = peer
            if self.is_open:
                self._attach()

    def close(self) -> None:
        if self._socket is not None:
            self._loop.remove(self._socket.fileno())
            self._socket.close()
            self._socket = None

    def _attach(self) -> None:
        """Open the socket if necessary, and look up the interface."""
        try:
            if self._socket is None:
                self._socket = sock = _open_packet_socket(self._router, self._me.lease_port)
                self._loop.add_reader(sock.fileno(), lambda: self._on_readable(sock))
            self._network, self._local_problem = find_router_network(self._router, self._me, self._peer), ""
        except Refused as error:
            self._network, self._local_problem = None, error.args[0]
        except OSError as error:
            self._local_problem = msg(
                "router.no_socket",
                "cannot open a packet socket or list the interfaces ({output}); this requires root or CAP_NET_RAW",
                output=error.strerror or str(error),
            )

    def _send_udp(self, address: str, member: Member, payload: bytes) -> bool:
        if self._network is None or self.router_mac == NO_ROUTER:
            return False
        source = self._network.address, self._me.lease_port
        packet = router_frames.build_udp_packet(source, (address, member.lease_port), payload)
        return self._send(ETH_P_IP, self._mac, packet)

    def _send(self, protocol: int, mac: bytes, packet: bytes) -> bool:
        if self._socket is None:
            return False
        try:
            self._socket.sendto(packet, (self.interface, protocol, 0, 0, mac))
        except OSError as error:
            self._send_problem = msg(
                "router.send_failed",
                "cannot send to router {router} on {interface} ({output})",
                router=self._router,
                interface=self.interface,
                output=error.strerror or str(error),
            )
            return False
        self._send_problem = ""
        return True

    def _on_readable(self, sock: socket.socket) -> None:
        for _ in range(_MAX_BATCH_PACKETS):
            try:
                packet, (interface, protocol, _, _, source_mac) = sock.recvfrom(2048)
            except OSError:  # The queue is empty.
                return
            if protocol == ETH_P_ARP:
                mac = router_frames.parse_arp_reply(packet, self._router)
                if mac and interface == self.interface and len(self._arp_answers) < _MAX_ARP_ANSWERS:
                    self._arp_answers.add(mac)
                continue
            payload = router_frames.parse_udp_payload(protocol, packet)
            if not payload.startswith(MAGIC):
                continue
            if is_echo(payload):
                if not self._accept_echo(sock, payload, source_mac):
                    continue
            elif source_mac == self._mac or source_mac in self._arp_answers:
                self.forwarded_heartbeats += 1
            else:
                self.direct_heartbeats += 1
            self._on_datagram(payload)

    def _accept_echo(self, sock: socket.socket, payload: bytes, source_mac: bytes) -> bool:
        """Return whether this is the first copy of an echo that the router forwarded, and no packet was dropped.

        A switch that reflects the frame leaves this node's own MAC address as its source. If the receive queue has
        overflowed, a heartbeat may be lost. The pending echoes then count as lost too, which prevents an exclusion.
        """
        if source_mac != self._mac or payload not in self._pending_echoes:
            return False
        if _take_drop_count(sock):
            self._pending_echoes.clear()
            return False
        self._pending_echoes.remove(payload)
        self._has_returned_echo, self._unanswered_echoes = True, 0
        return True


def _open_packet_socket(router: str, port: int) -> socket.socket:
    sock = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, socket.htons(ETH_P_ALL))
    try:
        attach_filter(sock, router_frames.receive_filter(router, port, MAGIC))
        with suppress(OSError):  # Before Linux 4.20, the filter rejects outgoing packets, at the cost of a clone.
            sock.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
        with suppress(OSError):  # This requires CAP_NET_ADMIN.
            sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _RECEIVE_BUFFER_BYTES)
        with suppress(BlockingIOError):  # Discard the packets that arrived before the filter was attached.
            for _ in range(_MAX_BATCH_PACKETS):
                sock.recv(1)
        _take_drop_count(sock)
    except OSError:
        sock.close()
        raise
    return sock


def _take_drop_count(sock: socket.socket) -> int:
    """Return the number of packets that did not fit into the receive queue since the last call."""
    return int(struct.unpack("=II", sock.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8))[1])
