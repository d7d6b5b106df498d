"""Measure a service from the client: send one ICMP echo or HTTP GET request per period and record each.

The probe is a separate process with real-time priority, so that a busy test does not distort its timing. It runs on the
client machine, whose kernel learns of a moved address from gratuitous ARP like any real client.

Usage: ``python -m hasys.lab.probe RECORD (icmp|http) ADDRESS[/PORT] --period SECONDS``
"""

import argparse
import ipaddress
import os
import select
import socket
import struct
import time
from contextlib import suppress

from hasys.lab.records import Pacer, Recorder, be_punctual
from hasys.lab.shell import in_netns
from hasys.model import icmp

checksum = icmp.checksum  # re-exported for compatibility

_HTTP_TIMEOUT_SECONDS = 1.0
"""The time after which an unanswered GET request is abandoned."""


def echo_request(kind: int, ident: int, number: int, beside: int = 0) -> bytes:
    """Call :func:`hasys.model.icmp.build_echo_request`. The parameter names are part of the public interface."""
    return icmp.build_echo_request(kind, ident, number, beside)


def reach(netns: str, address: str, timeout: float) -> bool:
    """Send one echo request from a network namespace, and return whether it was answered within ``timeout`` seconds."""
    is_ipv6 = ":" in address
    family, protocol = (socket.AF_INET6, socket.IPPROTO_ICMPV6) if is_ipv6 else (socket.AF_INET, socket.IPPROTO_ICMP)
    ident = int.from_bytes(os.urandom(2), "big")
    with in_netns(netns, lambda: socket.socket(family, socket.SOCK_RAW, protocol)) as sock, suppress(OSError):
        deadline = time.monotonic() + timeout
        sock.sendto(echo_request(128 if is_ipv6 else 8, ident, 1), (address, 0))
        while (remaining := deadline - time.monotonic()) > 0:
            sock.settimeout(remaining)
            data = sock.recv(512)
            message = data if is_ipv6 else data[(data[0] & 15) * 4 :]
            if message[0] == (129 if is_ipv6 else 0) and message[4:6] == ident.to_bytes(2, "big"):
                return True
    return False


class EchoProbe:
    """Sends ICMP or ICMPv6 echo requests through a raw socket."""

    def __init__(self, address: str, recorder: Recorder) -> None:
        self._is_ipv6 = ipaddress.ip_address(address).version == 6
        family, protocol = (
            (socket.AF_INET6, socket.IPPROTO_ICMPV6) if self._is_ipv6 else (socket.AF_INET, socket.IPPROTO_ICMP)
        )
        self._socket = socket.socket(family, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol)
        self._destination = (address, 0)
        self._ident = os.getpid() & 0xFFFF
        self._request_type, self._reply_type = (128, 129) if self._is_ipv6 else (8, 0)
        self._recorder = recorder
        self._pending: set[int] = set()

    def ask(self) -> None:
        """Send and record one request."""
        number = self._recorder.asked(time.monotonic_ns())
        self._pending.add(number)
        with suppress(OSError):  # no neighbor or no buffer: stays unanswered
            self._socket.sendto(echo_request(self._request_type, self._ident, number), self._destination)

    def listen(self, timeout: float) -> None:
        """Receive and record replies, waiting at most ``timeout`` seconds."""
        if not select.select([self._socket], [], [], timeout)[0]:
            return
        with suppress(OSError):
            while True:
                data, sender = self._socket.recvfrom(512)
                self._handle_reply(
                    data if self._is_ipv6 else data[(data[0] & 15) * 4 :], sender[0], time.monotonic_ns()
                )

    def _handle_reply(self, message: bytes, sender: str, received: int) -> None:
        if len(message) < 16 or message[0] != self._reply_type or sender != self._destination[0]:
            return
        ident, number = struct.unpack("!4xH2xQ", message[:16])
        if ident == self._ident and number in self._pending:
            self._pending.remove(number)
            self._recorder.answered(number, received)


class HttpProbe:
    """Sends GET requests, each over its own connection, from a single thread."""

    def __init__(self, address: str, port: int, recorder: Recorder) -> None:
        self._destination = (address, port)
        self._family = socket.AF_INET6 if ":" in address else socket.AF_INET
        self._recorder = recorder
        self._pending: dict[int, tuple[socket.socket, int, int]] = {}
        self._poll = select.epoll()

    def ask(self) -> None:
        """Abandon the requests that have timed out, then start and record a new one."""
        now = time.monotonic_ns()
        number = self._recorder.asked(now)
        for fd, (_, _, sent_at) in list(self._pending.items()):
            if now - sent_at > _HTTP_TIMEOUT_SECONDS * 1e9:
                self._close(fd)
        sock = socket.socket(self._family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        sock.connect_ex(self._destination)
        self._pending[sock.fileno()] = (sock, number, now)
        self._poll.register(sock, select.EPOLLOUT)

    def listen(self, timeout: float) -> None:
        """Advance the pending connections, waiting at most ``timeout`` seconds."""
        for fd, events in self._poll.poll(timeout):
            sock, number, _ = self._pending[fd]
            try:
                self._advance(sock, fd, number, events)
            except OSError:
                self._close(fd)

    def _advance(self, sock: socket.socket, fd: int, number: int, events: int) -> None:
        if events & select.EPOLLOUT:
            sock.send(f"GET / HTTP/1.0\r\nHost: {self._destination[0]}\r\n\r\n".encode())
            self._poll.modify(fd, select.EPOLLIN)
            return
        if sock.recv(4096).startswith((b"HTTP/1.0 200", b"HTTP/1.1 200")):
            self._recorder.answered(number, time.monotonic_ns())
        self._close(fd)

    def _close(self, fd: int) -> None:
        sock, _, _ = self._pending.pop(fd)
        with suppress(OSError):
            self._poll.unregister(fd)
        sock.close()


def main() -> None:
    """Send requests until killed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("record", type=int, help="file descriptor to write the records to")
    parser.add_argument("mode", choices=("icmp", "http"))
    parser.add_argument("target", help="address to probe, or address/port for http")
    parser.add_argument("--period", type=float, default=0.005, help="interval between probes, in seconds")
    options = parser.parse_args()
    address, _, port = options.target.partition("/")
    recorder = Recorder(options.record)
    probe = EchoProbe(address, recorder) if options.mode == "icmp" else HttpProbe(address, int(port or 80), recorder)
    be_punctual(20)
    pacer = Pacer(options.period)
    while True:
        if pacer.due():
            probe.ask()
        probe.listen(pacer.remaining())


if __name__ == "__main__":
    main()
