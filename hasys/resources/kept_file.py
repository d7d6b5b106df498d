"""A file of settings that people edit, and hasys keeps the same: what is there, what hasys wrote last, what is wanted.

What hasys wrote last is an extended attribute of the file, so it lasts as long as the file does, and no longer.
"""

from __future__ import annotations

import errno
import hashlib
import os
import stat
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from hasys.files import sync_directory, write_new
from hasys.model.encodings import decode
from hasys.model.errors import Refused
from hasys.resources.port import PermanentError

DIGEST_XATTR = "trusted.hasys.written"
"""The digest of what hasys wrote."""
MAX_FILE_BYTES = 64 << 10
"""Most bytes of such a file."""
BACKUP_SUFFIX = ".hasys-old"
"""After the name of a file that hasys set aside."""
_NO_XATTR_ERRNOS = (errno.ENOTSUP, errno.ENODATA, errno.EPERM)


FileSignature = tuple[int, int, int]
"""Of a file: differs after each change."""


class SyncAction(Enum):
    """What is to be done about a file."""

    NOTHING = "nothing"
    WRITE = "write"
    """Nobody touched it since hasys wrote it: what is wanted is newer."""
    PUBLISH = "share"
    """Somebody edited it, and what is wanted is what hasys wrote before: his edit is what is wanted now."""
    BACK_UP_AND_WRITE = "set aside"
    """Somebody edited it, and something else is wanted: his text is kept beside it."""


def choose_action(current: str, written: str, desired: str) -> SyncAction:
    """By digests; ``current`` and ``written`` are empty where there is no file, or hasys never wrote it."""
    if current == desired:
        return SyncAction.NOTHING
    if current in ("", written):
        return SyncAction.WRITE
    return SyncAction.PUBLISH if desired == written else SyncAction.BACK_UP_AND_WRITE


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def decode_losslessly(name: str, content: bytes) -> tuple[str, str]:
    """The text and its codec, from which the very same bytes come again. Raises :class:`Refused`."""
    if not content:
        raise Refused(f"{name} is empty")
    with suppress(UnicodeDecodeError):
        return content.decode("utf-8"), "utf-8"
    decode(name, content)  # says what it is, if it is neither
    with suppress(UnicodeDecodeError):
        if (text := content.decode("cp949")).encode("cp949") == content:
            return text, "cp949"
    raise Refused(f"{name}: save it as UTF-8")


@dataclass(frozen=True, slots=True)
class FileSnapshot:
    """A file as it is now."""

    content: bytes | None
    """None: there is none."""
    written_digest: str
    """What hasys wrote last, as a digest; empty: nothing."""

    @property
    def digest(self) -> str:
        return "" if self.content is None else digest(self.content)


@dataclass(frozen=True, slots=True)
class FileOwnership:
    """Owner and mode of the file; None: as it has them, or root's and 0644 for a new one."""

    uid: int | None = None
    gid: int | None = None
    mode: int | None = None


class ManagedFile:
    """One file. Every method may block, and raises :class:`PermanentError` with one clear line."""

    def __init__(self, path: str) -> None:
        self._configured_path = Path(path)

    @property
    def path(self) -> Path:
        """Where it really lies: /etc/mysql/my.cnf is a link on Debian, and stays one."""
        return Path(os.path.realpath(self._configured_path))

    def signature(self) -> FileSignature | None:
        """None: there is no file."""
        try:
            info = self._configured_path.stat()
        except OSError:
            return None
        return info.st_ino, info.st_mtime_ns, info.st_size

    def read(self) -> FileSnapshot:
        path = self.path
        try:
            with open(os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK), "rb") as file:
                info = os.fstat(file.fileno())
                if not stat.S_ISREG(info.st_mode):
                    raise PermanentError(f"{path} is no ordinary file")
                content = file.read(MAX_FILE_BYTES + 1)
                written = _read_digest(file.fileno())
        except FileNotFoundError:
            return FileSnapshot(None, "")
        except OSError as e:
            raise PermanentError(f"{path}: {e.strerror}") from None
        if len(content) > MAX_FILE_BYTES:
            raise PermanentError(f"{path} has more than {MAX_FILE_BYTES >> 10} KiB: too much for a file of settings")
        return FileSnapshot(content, written)

    def write(
        self, content: bytes, ownership: FileOwnership, *, keep_backup: bool = False, rejected: bytes | None = None
    ) -> Path | None:
        """Replace it as a whole. Returns where the old text is, if it was to be kept. ``rejected``: a text that hasys
        wrote and that is not to be used: the new one counts as somebody's edit of it."""
        path = self.path
        temp_file = path.with_name(f".{path.name}.hasys-new")
        try:
            backup = _link_backup(path) if keep_backup else None
            temp_file.unlink(missing_ok=True)
            write_new(temp_file, content)
            _apply_metadata(temp_file, path, ownership)
            _write_digest(temp_file, digest(content if rejected is None else rejected))
            temp_file.replace(path)
            sync_directory(path.parent)
        except OSError as e:
            with suppress(OSError):
                temp_file.unlink(missing_ok=True)
            raise PermanentError(f"{path}: {e.strerror}") from None
        return backup

    def mark_as_written(self, content: bytes) -> None:
        """What is there is wanted now: from here on it counts as written by hasys."""
        if self.read().content == content:
            _write_digest(self.path, digest(content))

    def apply_ownership(self, ownership: FileOwnership) -> None:
        """Owner and mode as they are wanted."""
        try:
            _apply_metadata(self.path, self.path, ownership)
        except OSError as e:
            raise PermanentError(f"{self.path}: {e.strerror}") from None


def _read_digest(fd: int) -> str:
    try:
        return os.getxattr(fd, DIGEST_XATTR).decode("ascii", "replace")
    except OSError as e:
        if e.errno in _NO_XATTR_ERRNOS:
            return ""
        raise


def _write_digest(path: Path, value: str) -> None:
    """Where the file system keeps no such attributes, every edit counts as somebody's, and is set aside."""
    try:
        os.setxattr(path, DIGEST_XATTR, value.encode())
    except OSError as e:
        if e.errno not in _NO_XATTR_ERRNOS:
            raise


def _apply_metadata(new: Path, old: Path, ownership: FileOwnership) -> None:
    """Owner, mode, and labels and lists of rights that the old file has."""
    try:
        before = old.stat()
        uid, gid, mode = before.st_uid, before.st_gid, stat.S_IMODE(before.st_mode)
    except FileNotFoundError:
        uid, gid, mode = 0, 0, 0o644
    else:
        for name in (attribute for attribute in os.listxattr(old) if attribute != DIGEST_XATTR) if new != old else ():
            with suppress(OSError):  # one that this process may not set
                os.setxattr(new, name, os.getxattr(old, name))
    os.chown(new, uid if ownership.uid is None else ownership.uid, gid if ownership.gid is None else ownership.gid)
    os.chmod(new, mode if ownership.mode is None else ownership.mode)  # after chown, which takes bits away


def _link_backup(path: Path) -> Path:
    """A second name for what is there, which survives its replacement."""
    number = 1
    while True:
        backup = path.with_name(f"{path.name}{BACKUP_SUFFIX}{'' if number == 1 else number}")
        try:
            os.link(path, backup)
        except FileExistsError:
            number += 1
        else:
            return backup
