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
from hasys.directories.kernel import write_whole
from hasys.directories.scribe import Scribe
from hasys.model.copyset import Notes
from hasys.model.errors import Refused
from hasys.replication.outside import Done

FOLDER = ".hasys"
_NAME = "notes"
_PLACE = 32 * 1024
"""Bytes: a set of a hundred nodes takes a third."""
_HEAD = Struct(">IIQ")
"""Checksum of what follows, length, serial number."""


class NotesFile:
    """Fits :class:`hasys.replication.outside.Keeper`."""

    def __init__(self, folder: int, scribe: Scribe) -> None:
        """``folder``: of the copy itself. Raises :class:`Refused` when another process has the copy, and OSError."""
        self._scribe = scribe
        self._fd = os.open(_NAME, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600, dir_fd=folder)
        try:
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(self._fd)
            raise Refused("another process still has this copy") from None
        if os.fstat(self._fd).st_size < 2 * _PLACE:
            write_whole(self._fd, bytes(2 * _PLACE), 0)
            os.fsync(self._fd)
            os.fsync(folder)
        self._serial, found = max((_read(self._fd, place) for place in (0, 1)), key=lambda read: read[0])
        self.known = found is not None
        """Notes were written here: this is a copy."""
        self.notes = found or Notes()
        """As they were last written, or are being written."""

    def write(self, notes: Notes, then: Done) -> None:
        """``then``: they are on the disk, and so is everything that the same scribe was asked for before."""
        if notes.line:  # A resync has ended or the replica has begun to write, so it is part of a history again.
            notes = replace(notes, modified=False, released=False)
        self.notes = notes
        self.known = True
        self._serial += 1
        body = forms.written(notes)
        data = _HEAD.pack(crc32(body, self._serial & 0xFFFFFFFF), len(body), self._serial) + body
        if len(data) > _PLACE:
            raise Refused(f"notes of {len(data)} bytes")
        job = partial(_write, self._fd, data, self._serial % 2 * _PLACE)
        self._scribe.do(lambda: job, lambda _: then())

    def close(self) -> None:
        """The copy belongs to nobody then."""
        os.close(self._fd)


def _write(fd: int, data: bytes, offset: int) -> None:
    write_whole(fd, data, offset)
    os.fdatasync(fd)


def _read(fd: int, place: int) -> tuple[int, Notes | None]:
    """Serial number and notes; 0: nothing whole stands there."""
    raw = os.pread(fd, _PLACE, place * _PLACE)
    sum, length, serial = _HEAD.unpack_from(raw)
    body = raw[_HEAD.size : _HEAD.size + length]
    if not serial or len(body) != length or crc32(body, serial & 0xFFFFFFFF) != sum:
        return 0, None
    return serial, forms.read(Notes, body)
