"""The arbiter's file on an NFS or SMB share.

The file has two areas for each node, in the order of their names, followed by one scratch area for each node. It never
changes its size or name, and the guard never creates it, so an empty mount point or another share cannot pass for it.

Both nodes keep the file open for writing. A server then gives neither of them a delegation or an exclusive lease, whose
recall from a dead node would block the survivor for longer than a lock lasts.
"""

import mmap
import os
import re
from contextlib import suppress
from pathlib import Path

from hasys.config.arbiter import NFS, SMB
from hasys.guard.arbiter_disk import AREA_BYTES, TornWrite
from hasys.guard.arbiter_storage import StorageSlot, damaged_error, decode_record, encode_record, stale_read_message
from hasys.lease.arbiter_records import Record, Write
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.model.mount_table import MOUNTINFO_PATH, Mount, parse_mountinfo
from hasys.util.files import is_directory, path_exists

AREA_COUNT = 6
FILE_BYTES = AREA_BYTES * AREA_COUNT
KIND_BY_FILE_SYSTEM = {"nfs": NFS, "nfs4": NFS, "cifs": SMB, "smb3": SMB}
_REQUIRED_OPTIONS = {NFS: ("hard",), SMB: ("cache=none",)}
_FORBIDDEN_OPTIONS = {NFS: ("proto=udp", "proto=udp6"), SMB: ("nostrictsync", "vers=1.0")}
_WRITE_UNIT = 4096


def mount_of(descriptor: int) -> Mount | None:
    """Return the mount to which an open file belongs, or None if it has been detached."""
    mount_id = re.findall(r"^mnt_id:\s*(\d+)", Path(f"/proc/self/fdinfo/{descriptor}").read_text(), re.MULTILINE)[0]
    mounts = parse_mountinfo(Path(MOUNTINFO_PATH).read_text(errors="surrogateescape"))
    return next((mount for mount in mounts if mount.id == int(mount_id)), None)


def find_mount(path: Path) -> Mount | None:
    """Return the mount that holds ``path``, or its closest existing parent. The lookup triggers an automount."""
    existing = next(candidate for candidate in (path, *path.parents) if path_exists(candidate))
    descriptor = os.open(existing, os.O_PATH | os.O_CLOEXEC | (os.O_DIRECTORY if is_directory(existing) else 0))
    try:
        return mount_of(descriptor)
    finally:
        os.close(descriptor)


def check_mount(mount: Mount | None, kind: str, path: Path) -> None:
    """Raise ``Refused`` unless the mount is a share of this kind whose options keep the locks safe."""
    if mount is None or KIND_BY_FILE_SYSTEM.get(mount.type) != kind:
        raise Refused(
            msg(
                "arbiter_share.not_mounted",
                "{path} is not on a mounted {kind} share; mount the share, and add it to /etc/fstab",
                path=path,
                kind=kind.upper(),
            )
        )
    missing = [option for option in _REQUIRED_OPTIONS[kind] if option not in mount.options] + ["rw"] * (
        not mount.writable
    )
    if missing:
        raise Refused(
            msg(
                "arbiter_share.option_missing",
                "{path} must be mounted with {names}; correct /etc/fstab, then unmount and mount the share",
                path=mount.point,
                names=",".join(missing),
            )
        )
    if forbidden := [option for option in _FORBIDDEN_OPTIONS[kind] if option in mount.options]:
        raise Refused(
            msg(
                "arbiter_share.option_forbidden",
                "{path} must not be mounted with {names}; correct /etc/fstab, then unmount and mount the share",
                path=mount.point,
                names=",".join(forbidden),
            )
        )


def _locate_file(slot: StorageSlot) -> Path:
    """Check the mount, and return the path of the file. The location is either the file or its directory."""
    path = Path(slot.location.path)
    check_mount(find_mount(path), slot.location.kind, path)
    return path / slot.entry_name if is_directory(path) else path


def create_file(slot: StorageSlot) -> None:
    """Create the file and fill it with zeros, unless it has content. Raise ``OSError`` or ``Refused``."""
    with open(os.open(_locate_file(slot), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600), "r+b") as file:
        if not os.fstat(file.fileno()).st_size:
            file.write(bytes(FILE_BYTES))
            file.flush()
            os.fsync(file.fileno())


class Share:
    """The open file. See :class:`hasys.guard.arbiter_storage.Storage`."""

    areas = 2

    def __init__(self, slot: StorageSlot) -> None:
        self._slot, self.path = slot, _locate_file(slot)
        self._advice = msg(
            "arbiter_disk.wipe_advice",
            "stop both nodes, then: dd if=/dev/zero of={path} bs={size} count={count} conv=fsync,notrunc",
            path=shell_word(self.path),
            size=AREA_BYTES,
            count=AREA_COUNT,
        )
        self._buffer = memoryview(mmap.mmap(-1, self.areas * AREA_BYTES))  # O_DIRECT requires aligned memory.
        try:
            self._fd = os.open(self.path, os.O_RDWR | os.O_DIRECT | os.O_DSYNC | os.O_CLOEXEC)
        except FileNotFoundError:
            raise self._missing_error() from None
        try:
            self.mount = mount_of(self._fd)
            check_mount(self.mount, slot.location.kind, self.path)  # The share may have been unmounted meanwhile.
            self._read_areas(AREA_COUNT - 1, 1)
        except OSError, Refused:
            self.close()
            raise

    def close(self) -> None:
        with suppress(OSError):
            os.close(self._fd)

    def read(self, node: str) -> tuple[Record | None, str]:
        data, records, torn = self._read_areas(self.areas * self._index(node), self.areas), [], 0
        for offset in range(0, len(data), AREA_BYTES):
            try:
                area = data[offset : offset + AREA_BYTES]
                records.append(decode_record(area, self._slot.cluster, node, str(self.path), self._advice))
            except TornWrite:
                torn += 1
        if torn == self.areas:
            raise damaged_error(str(self.path), node, self._advice)
        return max(filter(None, records), key=lambda record: record.version, default=None), ""

    def write(self, request: Write) -> str:
        if not request.area:
            self._check_still_linked()
        area = self.areas * self._index(self._slot.node) + request.area
        self._write_area(area, encode_record(self._slot.cluster, request.record))
        return ""

    def write_scratch(self, content: bytes) -> None:
        area = 2 * self.areas + self._index(self._slot.node)
        self._write_area(area, content)
        if not self._read_areas(area, 1).startswith(content):
            raise Refused(stale_read_message(str(self.path)))

    def _index(self, node: str) -> int:
        return sorted((self._slot.node, self._slot.peer)).index(node)

    def _check_still_linked(self) -> None:
        """Refuse a file that was deleted, replaced or unmounted, because the peer may have opened another one."""
        with suppress(FileNotFoundError):
            opened = os.fstat(self._fd)
            if opened.st_nlink and os.path.samestat(opened, self.path.stat()):
                return
        raise self._missing_error()

    def _missing_error(self) -> Refused:
        return Refused(
            msg(
                "arbiter_share.file_missing",
                "{path} does not exist; mount the same share on both nodes, or, to create the file, {advice}",
                path=self.path,
                advice=self._advice,
            )
        )

    def _read_areas(self, first: int, count: int) -> bytes:
        view = self._buffer[: count * AREA_BYTES]
        if os.preadv(self._fd, [view], first * AREA_BYTES) != len(view):
            raise Refused(
                msg("arbiter_disk.too_small", "{path}: smaller than {count} bytes", path=self.path, count=FILE_BYTES)
            )
        return bytes(view)

    def _write_area(self, area: int, data: bytes) -> None:
        view = self._buffer[: len(data) + -len(data) % _WRITE_UNIT]
        view[:] = data.ljust(len(view), b"\0")
        if os.pwritev(self._fd, [view], area * AREA_BYTES) != len(view):
            raise Refused(msg("arbiter_disk.short_write", "the disk wrote only part of a block"))
        os.fdatasync(self._fd)  # An SMB server may ignore the write-through flag of an open file, but not a flush.
