"""Test the guard's lease sockets on the loopback interface, including changes of membership."""

import socket
import time
from dataclasses import dataclass
from typing import cast

from hasys.config import Member, NodeConfig
from hasys.guard.event_loop import EventLoop
from hasys.guard.lease_sockets import LeaseSockets
from hasys.guard.protocol import StoreEndpoint


@dataclass(frozen=True)
class PartialConfig:
    """The part of node.yaml that the lease sockets need."""

    me: Member
    voters: tuple[Member, ...]


def bound_socket(address: str) -> socket.socket:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sock.bind((address, 0))
    sock.settimeout(2.0)
    return sock


def test_store_is_reached_at_its_current_address_on_each_network() -> None:
    with (
        bound_socket("127.0.0.1") as seed_socket,
        bound_socket("127.0.0.1") as first,
        bound_socket("127.0.0.2") as second,
    ):
        me = Member("n1", "Voter", ("127.0.0.11", "127.0.0.12"))
        seed = Member("n2", "Voter", ("127.0.0.1",), lease_port=seed_socket.getsockname()[1])
        loop = EventLoop(time.monotonic)
        sockets = LeaseSockets(cast(NodeConfig, PartialConfig(me, (seed,))), loop, lambda *_: False)
        try:
            sockets.send(["n2"], b"seed", 0.0)
            assert seed_socket.recvfrom(64) == (b"seed", ("127.0.0.11", source_port(seed_socket, sockets)))
            sockets.set_stores([StoreEndpoint("n3", ("127.0.0.1",), first.getsockname()[1])])
            sockets.send(["n3"], b"today", 0.0)
            assert first.recv(64) == b"today"
            sockets.set_stores([StoreEndpoint("n3", ("127.0.0.9", "127.0.0.2"), second.getsockname()[1])])
            sockets.send(["n3"], b"second network", 0.0)
            assert second.recv(64) == b"second network"
        finally:
            sockets.close()


def test_paths_to_other_machines_and_their_max_payload_are_known() -> None:
    with bound_socket("127.0.0.1") as first, bound_socket("127.0.0.2") as second:
        me = Member("n1", "Voter", ("127.0.0.11", "127.0.0.12"))
        other = Member("n2", "Voter", ("127.0.0.1", "127.0.0.2"), lease_port=second.getsockname()[1])
        sockets = LeaseSockets(
            cast(NodeConfig, PartialConfig(me, (me, other))), EventLoop(time.monotonic), lambda *_: False
        )
        try:
            sockets.open(0.0)
            assert sockets.paths() == [("n2", 0), ("n2", 1)]
            sockets.send_on_path("n2", 1, b"there")
            assert second.recv(64) == b"there"
            assert receive_all(first) == []
            assert sockets.max_payload("n2", 0) == 65_535 - 28  # loopback carries the largest IP packet
        finally:
            sockets.close()


def receive_all(sock: socket.socket) -> list[bytes]:
    """Return all datagrams queued in the socket. On loopback, a datagram is queued as soon as it is sent."""
    sock.setblocking(False)
    datagrams = []
    while True:
        try:
            datagrams.append(sock.recv(64))
        except BlockingIOError:
            return datagrams


def test_send_uses_network_of_last_valid_reply_and_falls_back_to_all() -> None:
    with bound_socket("127.0.0.1") as first, bound_socket("127.0.0.2") as second:
        me = Member("n1", "Voter", ("127.0.0.11", "127.0.0.12"))
        port = first.getsockname()[1]
        second.close()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
            other.bind(("127.0.0.2", port))
            store = Member("n2", "Voter", ("127.0.0.1", "127.0.0.2"), lease_port=port)
            loop = EventLoop(time.monotonic)
            sockets = LeaseSockets(cast(NodeConfig, PartialConfig(me, (store,))), loop, lambda data, _: data == b"good")
            try:
                sockets.send(["n2"], b"no response yet", 0.0, all_networks=False)
                assert (len(receive_all(first)), len(receive_all(other))) == (1, 1)
                for own, datagram in (("127.0.0.12", b"good"), ("127.0.0.11", b"garbage")):
                    other.sendto(datagram, sockets._sockets[own].getsockname())
                    loop.run_once()
                sockets.send(["n2"], b"one", 0.0, all_networks=False)
                assert (receive_all(first), receive_all(other)) == ([], [b"one"])
                sockets.send(["n2"], b"all", 0.0)
                assert (receive_all(first), receive_all(other)) == ([b"all"], [b"all"])
                loop.remove(sockets._sockets["127.0.0.12"].fileno())
                sockets._sockets.pop("127.0.0.12").close()
                sockets._rebind_at["127.0.0.12"] = 1.0
                sockets.send(["n2"], b"the other", 0.0, all_networks=False)
                assert (receive_all(first), receive_all(other)) == ([b"the other"], [])
            finally:
                sockets.close()


def source_port(sock: socket.socket, sockets: LeaseSockets) -> int:
    """Return the port of the guard's socket on the first network."""
    return int(sockets._sockets["127.0.0.11"].getsockname()[1])
