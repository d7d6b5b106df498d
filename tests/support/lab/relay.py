"""A WAN emulator in user space: ``python -m tests.support.lab.relay SEED OBSERVER NEAR FAR [NEAR FAR...]``.

NEAR and FAR name the tap devices at the two ends of the link, one pair for each network. The relay creates them and
then prints a line. Each line on standard input configures one direction, as JSON: ``{"to": "far", "delay": 0.05,
"loss": 0.01, "rate": 125000.0}``. The units are seconds, the fraction of frames, and bytes per second (0 for no limit).
Frames from and to the MAC address OBSERVER bypass the impairments.
"""

import fcntl
import heapq
import json
import os
import random
import select
import struct
import sys
import time
from dataclasses import dataclass, field

from hasys.lab.records import be_punctual

_TUNSETIFF = 0x400454CA
_IFF_TAP, _IFF_NO_PI = 0x0002, 0x1000
_MAX_FRAME_BYTES = 1 << 16
_BATCH_FRAMES = 64
"""The number of frames that are read from one device before the other devices are served."""
QUEUE_SECONDS = 0.25
"""The amount of traffic that is queued when the link is saturated. Further frames are dropped, as in a router."""


@dataclass
class LinkDirection:
    """One direction of the link. It does no I/O, and the caller supplies the time."""

    rng: random.Random
    delay: float = 0.0
    loss: float = 0.0
    rate: float = 0.0
    _idle_at: float = field(default=0.0, init=False)
    """The time at which the last queued frame will have been transmitted."""

    def arrival_time(self, now: float, size: int) -> float | None:
        """Return the time at which a frame sent at ``now`` reaches the other end, or None if it is lost."""
        if self.loss and self.rng.random() < self.loss:
            return None
        if not self.rate:
            return now + self.delay
        if self._idle_at > now + QUEUE_SECONDS:
            return None
        self._idle_at = max(self._idle_at, now) + size / self.rate
        return self._idle_at + self.delay


def open_tap(name: str) -> int:
    """Create a tap device in the current network namespace, and return its non-blocking descriptor."""
    fd = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    fcntl.ioctl(fd, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TAP | _IFF_NO_PI))
    return fd


class Relay:
    """Forwards frames between pairs of tap devices."""

    def __init__(self, seed: int, observer: bytes, pairs: list[tuple[int, int]]) -> None:
        rng = random.Random(seed)
        self.directions = {"far": LinkDirection(rng), "near": LinkDirection(rng)}
        self._observer = observer
        self._routes = {near: (far, self.directions["far"]) for near, far in pairs}
        self._routes |= {far: (near, self.directions["near"]) for near, far in pairs}
        self._in_flight: list[tuple[float, int, int, bytes]] = []
        self._sequence = 0

    def run_once(self) -> None:
        """Wait for the next incoming frame, due delivery or command, and handle it."""
        wait = max(0.0, self._in_flight[0][0] - time.monotonic()) if self._in_flight else None
        ready, _, _ = select.select([*self._routes, 0], [], [], wait)
        self._deliver()
        for fd in ready:
            if fd == 0:
                self._read_command()
            else:
                self._receive(fd)

    def _receive(self, fd: int) -> None:
        destination, direction = self._routes[fd]
        for _ in range(_BATCH_FRAMES):
            try:
                frame = os.read(fd, _MAX_FRAME_BYTES)
            except OSError:  # No frame is left, or the device is down.
                return
            if self._observer in (frame[:6], frame[6:12]):
                _write(destination, frame)
            elif (due := direction.arrival_time(time.monotonic(), len(frame))) is not None:
                self._sequence += 1
                heapq.heappush(self._in_flight, (due, self._sequence, destination, frame))

    def _deliver(self) -> None:
        now = time.monotonic()
        while self._in_flight and self._in_flight[0][0] <= now:
            _, _, destination, frame = heapq.heappop(self._in_flight)
            _write(destination, frame)

    def _read_command(self) -> None:
        line = sys.stdin.readline()
        if not line:
            sys.exit()
        settings = json.loads(line)
        direction = self.directions[settings.pop("to")]
        direction.delay, direction.loss, direction.rate = settings["delay"], settings["loss"], settings["rate"]
        _print_line("set")


def _write(fd: int, frame: bytes) -> None:
    try:
        os.write(fd, frame)
    except OSError:  # The device is down because its machine is off.
        return


def _print_line(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def main() -> None:
    """Forward frames until standard input is closed."""
    seed, observer, *names = sys.argv[1:]
    devices = [open_tap(name) for name in names]
    relay = Relay(
        int(seed), bytes.fromhex(observer.replace(":", "")), list(zip(devices[::2], devices[1::2], strict=True))
    )
    be_punctual(20)
    _print_line("there")
    while True:
        relay.run_once()


if __name__ == "__main__":
    main()
