"""Record every addition and removal of an address that a machine's kernel announces through rtnetlink.

The log shows whether an address is *present* on an interface, even if it is blocked. :mod:`hasys.lab.watch` tests
whether a machine answers for it.
"""

import ipaddress
import os
import select
import socket
import struct
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

from hasys.lab.shell import in_netns

_RTM_NEWADDR, _RTM_DELADDR = 20, 21
_IFA_ADDRESS, _IFA_LOCAL = 1, 2
_MULTICAST_GROUPS = 0x10 | 0x100  # RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR


@dataclass(frozen=True, slots=True)
class AddressEvent:
    """The addition or removal of an address on a machine. ``time`` is when the event was read, in monotonic seconds."""

    time: float
    machine: str
    address: str
    present: bool


class AddressLog:
    """Collects the address events of all machines in one thread."""

    def __init__(self) -> None:
        self._events: list[AddressEvent] = []
        self._machines: dict[int, tuple[str, socket.socket]] = {}
        self._poll = select.epoll()
        self._wake_read, self._wake_write = os.pipe()
        self._poll.register(self._wake_read, select.EPOLLIN)
        self._thread = threading.Thread(target=self._run, name="address-log", daemon=True)
        self._thread.start()

    def follow(self, machine: str, netns: str) -> None:
        """Start recording the events of a machine. Recording ends by itself if the namespace disappears."""
        sock = in_netns(netns, _subscribe)
        self._machines[sock.fileno()] = (machine, sock)
        self._poll.register(sock, select.EPOLLIN)

    def unfollow(self, machine: str) -> None:
        """Stop recording a machine. An open socket would keep its namespace alive."""
        for fd, (name, sock) in list(self._machines.items()):
            if name == machine:
                self._poll.unregister(fd)
                del self._machines[fd]
                sock.close()

    def events(self, address: str, since: float = 0.0) -> list[AddressEvent]:
        """Return the events for ``address`` (without a prefix length) from the time ``since`` onward."""
        return [e for e in list(self._events) if e.address == address and e.time >= since]

    def close(self) -> None:
        os.write(self._wake_write, b"x")
        self._thread.join()
        for _, sock in self._machines.values():
            sock.close()
        self._poll.close()
        os.close(self._wake_read)
        os.close(self._wake_write)

    def _run(self) -> None:
        while True:
            for fd, _ in self._poll.poll():
                if fd == self._wake_read:
                    return
                self._read(fd)

    def _read(self, fd: int) -> None:
        entry = self._machines.get(fd)
        if entry is None:
            return
        machine, sock = entry
        try:
            data = sock.recv(65536)
        except OSError:  # closed by unfollow(), or no data
            return
        now = time.monotonic()
        self._events += [AddressEvent(now, machine, a, present) for a, present in parse(data)]


def _subscribe() -> socket.socket:
    sock = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE)
    sock.bind((0, _MULTICAST_GROUPS))
    return sock


def parse(data: bytes) -> Iterator[tuple[str, bool]]:
    """Yield the address, and whether it is now present, for each address message in a netlink datagram."""
    offset = 0
    while offset + 24 <= len(data):
        length, kind = struct.unpack_from("=IH", data, offset)
        if length < 24:
            return
        if kind in (_RTM_NEWADDR, _RTM_DELADDR):
            attributes = dict(_parse_attributes(data[offset + 24 : offset + length]))
            raw = attributes.get(_IFA_LOCAL) or attributes.get(_IFA_ADDRESS)
            if raw and len(raw) in (4, 16):
                yield str(ipaddress.ip_address(raw)), kind == _RTM_NEWADDR
        offset += (length + 3) & ~3


def _parse_attributes(data: bytes) -> Iterator[tuple[int, bytes]]:
    offset = 0
    while offset + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, offset)
        if length < 4:
            return
        yield kind, data[offset + 4 : offset + length]
        offset += (length + 3) & ~3
