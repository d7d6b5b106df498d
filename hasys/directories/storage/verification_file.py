"""The file ``.hasys/compared``, which records the last verification and the positions of unfinished ones.

Its modification time is the time of the last verification. Earlier releases leave it empty and read only that time.
The frame's number is 0 as long as the verification that follows an upgrade from 0.4.0 or earlier has not begun.
Losing an update merely repeats some work, so errors are ignored.
"""

import os
from contextlib import suppress
from dataclasses import replace
from functools import partial
from zlib import crc32

from hasys.directories.fs.syscalls import write_all
from hasys.directories.fuse.event_loop import EventLoop
from hasys.directories.protocol.messages import VerificationState
from hasys.directories.protocol.wire import FrameDecoder, Malformed, pack

_NAME = "compared"
_CHECKSUM_BYTES = 4


class VerificationFile:
    """Holds the latest state, and writes it in a thread."""

    def __init__(self, dir_fd: int, loop: EventLoop) -> None:
        """Read the file in the replica's ``.hasys`` directory, ``dir_fd``."""
        self._dir_fd = dir_fd
        self._loop = loop
        self._is_writing = False
        self.predates_upgrade = True
        """Whether the replicas may still differ in the attributes that releases up to 0.4.0 lost."""
        self.is_damaged = False
        self.state = self._read()
        self._written = None if self.is_damaged else (self.state, self.predates_upgrade)

    def store(self, state: VerificationState) -> None:
        """Replace the state."""
        self.state = state
        if not self._is_writing and (state, self.predates_upgrade) != self._written:
            self._is_writing, self._written = True, (state, self.predates_upgrade)
            self._loop.run_in_thread(partial(self._write, *self._written), self._on_written)

    def _on_written(self, _: None) -> None:
        self._is_writing = False
        self.store(self.state)

    def _read(self) -> VerificationState:
        try:
            with open(_NAME, "rb", opener=partial(os.open, dir_fd=self._dir_fd)) as file:
                content, verified_at = file.read(), int(os.fstat(file.fileno()).st_mtime)
        except OSError:
            self.predates_upgrade = False
            return VerificationState(0, {}, ())
        frame = content[_CHECKSUM_BYTES:]
        if content.startswith(_checksum(frame)):
            with suppress(Malformed):
                for number, state in FrameDecoder().feed(frame):
                    if isinstance(state, VerificationState):
                        self.predates_upgrade = not number
                        return replace(state, verified_at=verified_at)
        else:
            self.is_damaged = bool(content)
        return VerificationState(verified_at, {}, ())

    def _write(self, state: VerificationState, predates_upgrade: bool) -> None:
        """Overwrite the file in place, which also works on a full disk. The checksum reveals a torn write."""
        frame = b"".join(pack(state, int(not predates_upgrade)))
        with suppress(OSError):
            fd = os.open(_NAME, os.O_CREAT | os.O_WRONLY | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600, dir_fd=self._dir_fd)
            try:
                with suppress(OSError):  # The time needs no free block.
                    write_all(fd, _checksum(frame) + frame, 0)
                    os.ftruncate(fd, _CHECKSUM_BYTES + len(frame))
                os.utime(fd, (state.verified_at, state.verified_at))
                os.fsync(fd)
            finally:
                os.close(fd)


def _checksum(frame: bytes) -> bytes:
    return crc32(frame).to_bytes(_CHECKSUM_BYTES, "big")
