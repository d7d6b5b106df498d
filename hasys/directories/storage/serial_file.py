"""The serial numbers of the last confirmed writes to a replica's metadata and write-intent log.

A file that was cut, or replaced with an older version, is consistent in itself. These numbers expose it. They are on
the node's own disk, so they also expose a replica whose whole disk was set back to a snapshot.

A number is stored only after its write is durable, so no crash can leave it too high. No write waits for it either,
which is why it may lag by a second.
"""

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from struct import Struct
from typing import NamedTuple
from zlib import crc32

from hasys.util.files import ensure_private_directory, path_exists, read_or_empty

INTERVAL_SECONDS = 1.0
FINISH_TIMEOUT_SECONDS = 0.2
"""How long an exiting worker waits for the node's disk, while the next primary may wait for that exit."""
_NUMBERS = Struct(">QQ")


class Serials(NamedTuple):
    """The serial number of a write to each file, or 0 if none is known."""

    metadata: int = 0
    log: int = 0


class SerialFile:
    """Stores the numbers in a thread of its own, so that the node's disk cannot delay the replica."""

    def __init__(self, path: Path, *, is_void: bool = False) -> None:
        """Read the file, unless it ``is_void`` because it may belong to an earlier replica."""
        self.path = path
        content = b"" if is_void else read_or_empty(path)
        numbers = Serials(*_NUMBERS.unpack_from(content.ljust(_NUMBERS.size, b"\0")))
        self.is_damaged = content not in (b"", _encode(numbers))  # A crash during its creation leaves it empty.
        self.serials = Serials() if self.is_damaged else numbers
        self._is_finished = threading.Event()
        self._thread: threading.Thread | None = None

    def follow(self, get_confirmed: Callable[[], Serials]) -> None:
        """Keep storing the numbers that ``get_confirmed`` returns, until :meth:`finish` is called."""

        def run() -> None:
            while not self._is_finished.wait(INTERVAL_SECONDS):
                self.store(get_confirmed())
            self.store(get_confirmed(), durable=False)

        self._thread = threading.Thread(target=run, name="serials", daemon=True)
        self._thread.start()

    def finish(self) -> None:
        """Store the last numbers, and leave it to the kernel to write them back."""
        self._is_finished.set()
        if self._thread is not None:
            self._thread.join(FINISH_TIMEOUT_SECONDS)

    def store(self, confirmed: Serials, *, durable: bool = True) -> None:
        """Raise the stored numbers. After an error they stay lower, which is safe, until the next call."""
        serials = Serials(*map(max, self.serials, confirmed, strict=False))
        if serials == self.serials and not self.is_damaged:
            return
        with suppress(OSError):
            if not path_exists(self.path):
                ensure_private_directory(self.path.parent)
            fd = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
            try:
                if self.is_damaged:
                    os.ftruncate(fd, 0)
                os.pwrite(fd, _encode(serials), 0)  # A disk writes one sector atomically.
                if durable:
                    os.fdatasync(fd)
            finally:
                os.close(fd)
            self.serials, self.is_damaged = serials, False


def _encode(serials: Serials) -> bytes:
    numbers = _NUMBERS.pack(*serials)
    return numbers + crc32(numbers).to_bytes(4, "big")
