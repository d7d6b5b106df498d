"""Record which machines hold which addresses, by querying each machine's MAC address every few milliseconds.

The watcher sends an ICMP echo request in every round and, for IPv4, an ARP request in every second round. A machine
that answers either has the address on an interface and does not block it. A response is credited to the MAC address
that sent it. The watcher runs on the observer's port, which silent packet loss does not affect, so it still sees a
machine that all others have lost.

Usage: ``python -m hasys.lab.watch RECORD INTERFACE IPV4 IPV6 --address A... --machine MAC...``

In the recording, ``target`` is the address index x 256 + the machine index, and ``kind`` is ECHO or WHO_HAS.
"""

import argparse
import ipaddress
import os
import select
import socket
import time
from contextlib import suppress

from hasys.lab.frames import ARP_TAGS, Asker, parse_mac
from hasys.lab.records import Pacer, Recorder, be_punctual

ECHO, WHO_HAS = 0, 1
PERIOD = 0.004
"""The seconds between rounds. Two rounds and a response fit into 10 ms."""

_ETH_P_ALL = 3
_SOL_PACKET, _PACKET_IGNORE_OUTGOING = 263, 23


class Watcher:
    """Sends ICMP echo and ARP requests to every machine to test which machines hold each address.

    It remembers an unanswered request for ``_PENDING_ROUNDS`` calls of :meth:`frames`.
    """

    _PENDING_ROUNDS = 64

    def __init__(self, asker: Asker, addresses: list[str], macs: list[bytes], recorder: Recorder) -> None:
        self._asker = asker
        self._addresses = addresses
        self._macs = macs
        self._recorder = recorder
        self._round = 0
        self._pending_echoes: dict[int, int] = {}
        """The target of each unanswered echo request, by request number."""
        self._pending_arps: dict[tuple[int, int], int] = {}
        """The number of each unanswered ARP request, by target and tag."""

    def frames(self) -> list[bytes]:
        """Return the next ICMP echo and ARP frames, which test which machines hold each address.

        The requests are recorded as sent now.
        """
        self._round += 1
        frames = []
        for address_index, address in enumerate(self._addresses):
            for machine_index, mac in enumerate(self._macs):
                target = address_index << 8 | machine_index
                number = self._recorder.asked(time.monotonic_ns(), target, ECHO)
                self._pending_echoes[number] = target
                frames.append(self._asker.echo(mac, address, number))
                if self._round % 2 and ":" not in address:
                    tag = self._round // 2 % ARP_TAGS
                    self._pending_arps[target, tag] = self._recorder.asked(time.monotonic_ns(), target, WHO_HAS)
                    frames.append(self._asker.who_has(mac, address, tag))
        self._drop_old_requests()
        return frames

    def take(self, frame: bytes, received: int) -> None:
        """Record the response in ``frame``, if it answers one of this watcher's requests."""
        if len(frame) < 42 or frame[6:12] not in self._macs:
            return
        machine = self._macs.index(frame[6:12])
        echo = self._asker.echo_answer(frame)
        if echo is not None:
            self._record_echo_reply(echo[1], self._target_id(echo[0], machine), received)
            return
        arp = self._asker.arp_answer(frame)
        if arp is not None:
            number = self._pending_arps.pop((self._target_id(arp[0], machine), arp[1]), None)
            if number is not None:
                self._recorder.answered(number, received)

    def _record_echo_reply(self, number: int, responder: int, received: int) -> None:
        if self._pending_echoes.get(number) == responder:
            del self._pending_echoes[number]
            self._recorder.answered(number, received)

    def _target_id(self, address: str, machine: int) -> int:
        return self._addresses.index(address) << 8 | machine if address in self._addresses else -1

    def _drop_old_requests(self) -> None:
        limit = self._PENDING_ROUNDS * len(self._addresses) * len(self._macs)
        while len(self._pending_echoes) > limit:
            del self._pending_echoes[next(iter(self._pending_echoes))]


def main() -> None:
    """Send requests until killed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("record", type=int, help="file descriptor to write the records to")
    parser.add_argument("interface")
    parser.add_argument("ipv4", type=ipaddress.IPv4Address)
    parser.add_argument("ipv6", type=ipaddress.IPv6Address)
    parser.add_argument("--address", action="append", required=True)
    parser.add_argument("--machine", action="append", required=True, type=parse_mac)
    options = parser.parse_args()
    link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.htons(_ETH_P_ALL))
    link.setsockopt(_SOL_PACKET, _PACKET_IGNORE_OUTGOING, 1)
    link.bind((options.interface, _ETH_P_ALL))
    asker = Asker(link.getsockname()[4], options.ipv4, options.ipv6, os.getpid() & 0xFFFF)
    watcher = Watcher(asker, options.address, options.machine, Recorder(options.record))
    be_punctual(21)
    pacer = Pacer(PERIOD)
    while True:
        if pacer.due():
            for frame in watcher.frames():
                with suppress(OSError):  # full queue: the request stays unanswered
                    link.send(frame)
        if select.select([link], [], [], pacer.remaining())[0]:
            with suppress(BlockingIOError):
                while True:
                    watcher.take(link.recv(2048), time.monotonic_ns())


if __name__ == "__main__":
    main()
