"""The replica metadata file, ``.hasys/notes``, on the replica's own file system.

The file has two slots, and each write goes to the older one. A power loss therefore leaves either the old or the new
metadata, and a write needs no free space. The process that holds the lock on the file is the only one that may access
the replica.
"""

from __future__ import annotations

import fcntl
import os
from dataclasses import replace
from functools import partial
from pathlib import Path
from struct import Struct
from zlib import crc32

from hasys.directories.fs.syscalls import write_all
from hasys.directories.protocol.environment_interfaces import Callback
from hasys.directories.storage.metadata_writer import MetadataWriter
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.in_sync_set import ReplicaMetadata
from hasys.util import dataclass_json

_NAME = "notes"
_SLOT_BYTES = 32 * 1024
"""The metadata for an in-sync set of a hundred nodes takes about a third of a slot."""
_HEADER = Struct(">IIQ")
"""The checksum of the body, its length, and the serial number."""


class MetadataFile:
    """Implements :class:`hasys.directories.protocol.environment_interfaces.MetadataStore`."""

    def __init__(self, dir_fd: int, writer: MetadataWriter, on_stored: Callback = lambda: None) -> None:
        """Open and lock the file in the replica's ``.hasys`` directory, ``dir_fd``.

        ``on_stored`` is called when a write is on disk, before that write's ``on_done``.
        Raises :class:`Refused` if another process holds the replica, and ``OSError``.
        """
        self._writer = writer
        self._on_stored = on_stored
        self._fd = os.open(_NAME, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600, dir_fd=dir_fd)
        try:
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(self._fd)
            raise Refused(msg("directory_replica.locked", "another process still has this replica open")) from None
        if os.fstat(self._fd).st_size < 2 * _SLOT_BYTES:
            write_all(self._fd, bytes(2 * _SLOT_BYTES), 0)
            os.fsync(self._fd)
            os.fsync(dir_fd)
        self._serial, stored = max((_read_slot(self._fd, slot) for slot in (0, 1)), key=lambda result: result[0])
        self.initialized = stored is not None
        """Whether metadata has ever been written here, which makes the directory a replica."""
        self.metadata = stored or ReplicaMetadata()
        """The metadata that was written last, or that is being written."""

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
        if len(data) > _SLOT_BYTES:
            raise Refused(
                msg(
                    "directory_replica.metadata_too_large",
                    "the replica metadata is too large ({count} bytes)",
                    count=len(data),
                )
            )
        job = partial(_write_slot, self._fd, data, self._serial % 2 * _SLOT_BYTES)
        self._writer.submit(lambda: job, lambda _: self._confirm(on_done))

    def _confirm(self, on_done: Callback) -> None:
        self._on_stored()
        on_done()

    def close(self) -> None:
        """Close the file, which releases the lock on the replica."""
        os.close(self._fd)


def read_stored_metadata(metadata_dir: Path) -> ReplicaMetadata | None:
    """Return the metadata of a stopped replica, or None if it is missing or damaged. Raises ``OSError``."""
    try:
        with (metadata_dir / _NAME).open("rb") as file:
            if os.fstat(file.fileno()).st_size < 2 * _SLOT_BYTES:
                return None
            return max((_read_slot(file.fileno(), slot) for slot in (0, 1)), key=lambda result: result[0])[1]
    except (FileNotFoundError, dataclass_json.DecodeError):
        return None


def _write_slot(fd: int, data: bytes, offset: int) -> None:
    write_all(fd, data, offset)
    os.fdatasync(fd)


def _read_slot(fd: int, slot: int) -> tuple[int, ReplicaMetadata | None]:
    """Return the serial number and the metadata in a slot, or 0 and None if the slot is empty or torn."""
    raw = os.pread(fd, _SLOT_BYTES, slot * _SLOT_BYTES)
    checksum, length, serial = _HEADER.unpack_from(raw)
    body = raw[_HEADER.size : _HEADER.size + length]
    if not serial or len(body) != length or crc32(body, serial & 0xFFFFFFFF) != checksum:
        return 0, None
    return serial, dataclass_json.decode(ReplicaMetadata, body)
