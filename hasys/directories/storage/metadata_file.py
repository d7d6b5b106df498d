"""The replica metadata file, ``.hasys/notes``, on the replica's own file system.

The file has two slots, and each write goes to the older one. A power loss therefore leaves either the old or the new
metadata, and a write needs no free space. Each slot has two copies, so that one bad sector does not bring the old
metadata back. Earlier releases read and write only the first copy.

The process that holds the lock on the file is the only one that may access the replica.
"""

import fcntl
import os
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from struct import Struct
from typing import NamedTuple
from zlib import crc32

from hasys.directories.fs.syscalls import write_all
from hasys.directories.protocol.environment_interfaces import Callback
from hasys.directories.storage.metadata_writer import MetadataWriter
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.in_sync_set import ReplicaMetadata
from hasys.util import dataclass_json

_NAME = "notes"
_COPY_BYTES = 16 * 1024
"""The metadata for an in-sync set of a hundred nodes takes about two thirds of this."""
_SLOT_BYTES = 2 * _COPY_BYTES
_FILE_BYTES = 2 * _SLOT_BYTES
_HEADER = Struct(">IIQ")
"""The checksum of the body, its length, and the serial number."""


class _Contents(NamedTuple):
    """The newest version in the file."""

    serial: int
    metadata: ReplicaMetadata | None
    """None if there is no version, or if a newer one may have been lost."""
    identity: str = ""
    """That of the version, even if it is outdated."""
    has_both_copies: bool = True


class MetadataFile:
    """Implements :class:`hasys.directories.protocol.environment_interfaces.MetadataStore`."""

    def __init__(
        self, dir_fd: int, writer: MetadataWriter, on_stored: Callable[[], bool] = lambda: True, min_serial: int = 0
    ) -> None:
        """Open and lock the file in the replica's ``.hasys`` directory, ``dir_fd``.

        ``on_stored`` is called when a write is on disk, and returns whether the write may be confirmed.
        ``min_serial`` is the number of a write that was confirmed. If the file lacks it, its contents are ignored.
        Raises :class:`Refused` if another process holds the replica, and ``OSError``.
        """
        self._writer = writer
        self._on_stored = on_stored
        self._dir_fd = dir_fd
        self._fd = os.open(_NAME, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600, dir_fd=dir_fd)
        try:
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(self._fd)
            raise Refused(msg("directory_replica.locked", "another process still has this replica open")) from None
        try:
            contents = _parse(os.pread(self._fd, _FILE_BYTES, 0), min_serial)
        except BaseException:
            os.close(self._fd)
            raise
        self._serial = max(contents.serial, min_serial)
        self.confirmed_serial = 0
        """The number of the last write that this process has confirmed."""
        self.initialized = contents.metadata is not None
        """Whether the file has usable metadata, or is getting it, which makes the directory a replica."""
        self.metadata = contents.metadata or ReplicaMetadata(contents.identity)
        """The metadata that was written last, or that is being written."""
        self.lacks_copy = not contents.has_both_copies
        """Whether the metadata had only one good copy: after damage, a torn write, or a write by an earlier release."""
        self.has_lost_copy = self.lacks_copy and contents.serial == min_serial
        """Whether the reason is damage, because both copies were confirmed."""

    def allocate(self) -> None:
        """Give a new file its size, so that no write needs free space. Raises ``OSError``."""
        if os.fstat(self._fd).st_size < _FILE_BYTES:
            write_all(self._fd, bytes(_FILE_BYTES), 0)
            os.fsync(self._fd)
            os.fsync(self._dir_fd)

    def write(self, metadata: ReplicaMetadata, on_done: Callback) -> None:
        """Write the metadata, and call ``on_done`` once it and all earlier jobs of the same writer are on disk."""
        if metadata.line:  # A resync has ended or the replica has become the primary, so it is on a timeline again.
            metadata = replace(metadata, modified=False, released=False, former_line="")
        if not metadata.line or (self.metadata.joining and not metadata.joining):
            metadata = replace(metadata, added_empty=())
        self.metadata = metadata
        self.initialized = True
        self._serial += 1
        body = dataclass_json.encode(metadata)
        data = _HEADER.pack(crc32(body, self._serial & 0xFFFFFFFF), len(body), self._serial) + body
        if len(data) > _COPY_BYTES:
            raise Refused(
                msg(
                    "directory_replica.metadata_too_large",
                    "the replica metadata is too large ({count} bytes)",
                    count=len(data),
                )
            )
        job, serial = partial(_write_slot, self._fd, data, self._serial % 2 * _SLOT_BYTES), self._serial
        self._writer.submit(lambda: job, lambda _: self._confirm(serial, on_done))

    def _confirm(self, serial: int, on_done: Callback) -> None:
        if self._on_stored():
            self.confirmed_serial = serial
            on_done()

    def close(self) -> None:
        """Close the file, which releases the lock on the replica."""
        os.close(self._fd)


def read_stored_metadata(metadata_dir: Path, min_serial: int) -> ReplicaMetadata | None:
    """Return the metadata of a stopped replica, or None if it is missing, damaged or outdated. Raises ``OSError``."""
    try:
        return _parse((metadata_dir / _NAME).read_bytes(), min_serial).metadata
    except FileNotFoundError, dataclass_json.DecodeError:
        return None


def _write_slot(fd: int, data: bytes, offset: int) -> None:
    write_all(fd, data, offset)
    write_all(fd, data, offset + _COPY_BYTES)
    os.fdatasync(fd)


def _parse(content: bytes, min_serial: int) -> _Contents:
    if len(content) < _FILE_BYTES:
        return _Contents(0, None)
    copies = [_parse_copy(content[start : start + _COPY_BYTES]) for start in range(0, _FILE_BYTES, _COPY_BYTES)]
    serial, body = newest = max(copies)
    if not serial:
        return _Contents(0, None)
    metadata = dataclass_json.decode(ReplicaMetadata, body)
    if serial < min_serial:
        return _Contents(serial, None, metadata.identity)
    return _Contents(serial, metadata, metadata.identity, copies.count(newest) > 1)


def _parse_copy(raw: bytes) -> tuple[int, bytes]:
    """Return the serial number and the body of one copy, or 0 and no bytes if it is empty, torn or damaged."""
    checksum, length, serial = _HEADER.unpack_from(raw)
    body = raw[_HEADER.size : _HEADER.size + length]
    # The checksum covers only the lower half of the number, and no replica is written that often.
    is_intact = 0 < serial < 1 << 32 and len(body) == length and crc32(body, serial) == checksum
    return (serial, body) if is_intact else (0, b"")
