"""What a copy knows of itself, in a file on its own file system: ``.hasys/notes``.

The file has two places. Notes go to the one that is not the newest: a power cut leaves the old or the new ones, and a
full disk has room for them. Whoever holds the lock of the file is the one process that touches the copy.
"""

from __future__ import annotations

import fcntl
import os
from dataclasses import replace
from functools import partial
from struct import Struct
from zlib import crc32

from hasys.directories import forms
from hasys.directories.kernel import write_all
from hasys.directories.scribe import MetadataWriter
from hasys.model.copyset import Notes
from hasys.model.errors import Refused
from hasys.replication.outside import Callback

METADATA_DIR = ".hasys"
_NAME = "notes"
_SLOT_BYTES = 32 * 1024
"""Bytes: a set of a hundred nodes takes a third."""
_HEADER = Struct(">IIQ")
"""Checksum of what follows, length, serial number."""


class MetadataFile:
    """Fits :class:`hasys.replication.outside.MetadataStore`."""

    def __init__(self, dir_fd: int, writer: MetadataWriter) -> None:
        """``dir_fd``: of the copy itself. Raises :class:`Refused` when another process has the copy, and OSError."""
        self._writer = writer
        self._fd = os.open(_NAME, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600, dir_fd=dir_fd)
        try:
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(self._fd)
            raise Refused("another process still has this copy") from None
        if os.fstat(self._fd).st_size < 2 * _SLOT_BYTES:
            write_all(self._fd, bytes(2 * _SLOT_BYTES), 0)
            os.fsync(self._fd)
            os.fsync(dir_fd)
        self._serial, stored = max((_read_slot(self._fd, slot) for slot in (0, 1)), key=lambda result: result[0])
        self.initialized = stored is not None
        """Notes were written here: this is a copy."""
        self.metadata = stored or Notes()
        """As they were last written, or are being written."""

    def write(self, metadata: Notes, on_done: Callback) -> None:
        """``on_done``: they are on the disk, and so is everything that the same scribe was asked for before."""
        if metadata.line:  # A resync has ended or the replica has begun to write, so it is part of a history again.
            metadata = replace(metadata, modified=False, released=False)
        self.metadata = metadata
        self.initialized = True
        self._serial += 1
        body = forms.encode(metadata)
        data = _HEADER.pack(crc32(body, self._serial & 0xFFFFFFFF), len(body), self._serial) + body
        if len(data) > _SLOT_BYTES:
            raise Refused(f"notes of {len(data)} bytes")
        job = partial(_write_slot, self._fd, data, self._serial % 2 * _SLOT_BYTES)
        self._writer.submit(lambda: job, lambda _: on_done())

    def close(self) -> None:
        """The copy belongs to nobody then."""
        os.close(self._fd)


def _write_slot(fd: int, data: bytes, offset: int) -> None:
    write_all(fd, data, offset)
    os.fdatasync(fd)


def _read_slot(fd: int, slot: int) -> tuple[int, Notes | None]:
    """Serial number and notes; 0: nothing whole stands there."""
    raw = os.pread(fd, _SLOT_BYTES, slot * _SLOT_BYTES)
    checksum, length, serial = _HEADER.unpack_from(raw)
    body = raw[_HEADER.size : _HEADER.size + length]
    if not serial or len(body) != length or crc32(body, serial & 0xFFFFFFFF) != checksum:
        return 0, None
    return serial, forms.decode(Notes, body)
