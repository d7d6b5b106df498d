"""Read and replace a configuration file that both users and hasys edit.

Decisions compare three versions: the current content, the content that hasys last wrote, and the desired content. The
digest of the last write is stored in an extended attribute, so it lives exactly as long as the file.
"""

import errno
import hashlib
import os
import stat
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.resources.driver import PermanentError
from hasys.util.files import (
    replacing,
    signature,
)

DIGEST_XATTR = "trusted.hasys.written"
"""The extended attribute that holds the digest of the content that hasys last wrote."""
HISTORY_XATTR = "trusted.hasys.history"
"""The extended attribute that identifies the history of the stored object from which that content came."""
MAX_FILE_BYTES = 64 << 10
"""The maximum size of a managed file."""
BACKUP_SUFFIX = ".hasys-old"
"""The suffix for the backup of a file that hasys replaced."""
_NO_XATTR_ERRNOS = (errno.ENOTSUP, errno.ENODATA, errno.EPERM)


FileSignature = tuple[int, int, int]
"""The inode, modification time and size of a file. The signature differs after every change."""


class SyncAction(Enum):
    """The action that brings a file and the store into agreement."""

    NOTHING = "nothing"
    WRITE = "write"
    """The file is unchanged since hasys wrote it, so the desired content is newer."""
    PUBLISH = "share"
    """A user edited the file and the desired content has not changed, so the edit becomes the desired content."""
    BACK_UP_AND_WRITE = "set aside"
    """A user edited the file and the desired content has changed too, so the edit is kept as a backup."""


def choose_sync_action(current: str, written: str, desired: str) -> SyncAction:
    """Choose how to sync a file with the store, from digests of its current, last written and desired content.

    ``current`` is empty if the file does not exist, and ``written`` is empty if hasys never wrote it.
    """
    if current == desired:
        return SyncAction.NOTHING
    if current in ("", written):
        return SyncAction.WRITE
    return SyncAction.PUBLISH if desired == written else SyncAction.BACK_UP_AND_WRITE


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


@dataclass(frozen=True, slots=True)
class FileSnapshot:
    """The state of a file at one moment."""

    content: bytes | None
    """The content, or None if the file does not exist."""
    written_digest: str
    """The digest of the content that hasys last wrote, or "" if it wrote none."""
    is_same_history: bool = True
    """Whether the stored object descends from the one that supplied that content. A restored one may not."""

    @property
    def digest(self) -> str:
        return "" if self.content is None else digest(self.content)


@dataclass(frozen=True, slots=True)
class FileOwnership:
    """The owner and mode of a file. None keeps the existing value; a new file gets root and mode 0644."""

    uid: int | None = None
    gid: int | None = None
    mode: int | None = None


class ManagedFile:
    """A managed file. Every method may block, and raises :class:`PermanentError` with a one-line message."""

    def __init__(self, path: str, history: str = "") -> None:
        """Describe the file. ``history`` changes whenever the store may have lost versions of the content."""
        self._history = history
        self._configured_path = Path(path)

    @property
    def path(self) -> Path:
        """The path with symbolic links resolved. On Debian /etc/mysql/my.cnf is a link, and it must remain one."""
        return Path(os.path.realpath(self._configured_path))

    def require_public(self) -> None:
        """Refuse a file that other users cannot read. The store would show it to more people than its mode does."""
        with suppress(OSError):
            if not self.path.stat().st_mode & stat.S_IROTH:
                raise PermanentError(
                    msg(
                        "config_file.private",
                        "{path} is private, but every user who can view the group could read it as a ConfigFile; "
                        "replicate its directory instead, or if it has no secret, run 'chmod o+r' on it",
                        path=self._configured_path,
                    )
                )

    def read_stat_signature(self) -> FileSignature | None:
        """Return the inode, mtime and size by which a change is detected, or None if the file does not exist."""
        return signature(self._configured_path)

    def read(self) -> FileSnapshot:
        """Return the content of the file and the digest that hasys last wrote."""
        path = self.path
        try:
            with open(os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK), "rb") as file:
                info = os.fstat(file.fileno())
                if not stat.S_ISREG(info.st_mode):
                    raise PermanentError(msg("config_file.not_regular_file", t"{path} is not a regular file"))
                content = file.read(MAX_FILE_BYTES + 1)
                written, history = (_read_xattr(file.fileno(), name) for name in (DIGEST_XATTR, HISTORY_XATTR))
        except FileNotFoundError:
            return FileSnapshot(None, "")
        except OSError as e:
            raise PermanentError(f"{path}: {e.strerror}") from None
        if len(content) > MAX_FILE_BYTES:
            raise PermanentError(
                msg(
                    "config_file.file_too_large",
                    "{path} exceeds the limit of {limit} KiB for a configuration file; keep it in a replicated "
                    "directory instead",
                    path=path,
                    limit=MAX_FILE_BYTES >> 10,
                )
            )
        return FileSnapshot(content, written, history == self._history)

    def write(
        self, content: bytes, ownership: FileOwnership, *, keep_backup: bool = False, rejected: bytes | None = None
    ) -> Path | None:
        """Replace the file atomically. Return the path of the backup if ``keep_backup`` is set.

        ``rejected`` is content that hasys wrote and that must not be used. If it is given, the new content counts as a
        user's edit of it.
        """
        path = self.path
        try:
            backup = _create_hard_link_backup(path) if keep_backup else None
            with replacing(path, policy_label=True) as file:
                file.write(content)
                file.flush()  # A write can clear mode bits.
                _copy_ownership_and_acls(file.fileno(), path, ownership)
                self._record_write(file.fileno(), content if rejected is None else rejected)
        except OSError as e:
            raise PermanentError(f"{path}: {e.strerror}") from None
        return backup

    def mark_as_written(self, content: bytes) -> None:
        """Record ``content`` as written by hasys, provided that the file still has that content."""
        snapshot = self.read()
        is_marked = snapshot.written_digest == digest(content) and snapshot.is_same_history
        if snapshot.content == content and not is_marked:
            self._record_write(self.path, content)

    def _record_write(self, path: Path | int, content: bytes) -> None:
        _write_xattr(path, DIGEST_XATTR, digest(content))
        _write_xattr(path, HISTORY_XATTR, self._history)

    def apply_ownership(self, ownership: FileOwnership) -> None:
        """Set the owner and mode of the file."""
        try:
            _copy_ownership_and_acls(self.path, self.path, ownership)
        except OSError as e:
            raise PermanentError(f"{self.path}: {e.strerror}") from None


def _read_xattr(fd: int, name: str) -> str:
    try:
        return os.getxattr(fd, name).decode("ascii", "replace")
    except OSError as e:
        if e.errno in _NO_XATTR_ERRNOS:
            return ""
        raise


def _write_xattr(path: Path | int, name: str, value: str) -> None:
    """Store a fact about a write. Without extended attributes, every difference counts as a user's edit.

    Such content is therefore always backed up.
    """
    try:
        os.setxattr(path, name, value.encode())
    except OSError as e:
        if e.errno not in _NO_XATTR_ERRNOS:
            raise


def _copy_ownership_and_acls(new: Path | int, old: Path, ownership: FileOwnership) -> None:
    """Give ``new`` the owner, mode, labels and ACLs of ``old``, overridden by ``ownership``."""
    try:
        before = old.stat()
        uid, gid, mode = before.st_uid, before.st_gid, stat.S_IMODE(before.st_mode)
    except FileNotFoundError:
        uid, gid, mode = os.geteuid(), os.getegid(), 0o644
    else:
        for name in (attribute for attribute in os.listxattr(old) if attribute != DIGEST_XATTR) if new != old else ():
            with suppress(OSError):  # This process may not be allowed to set it.
                os.setxattr(new, name, os.getxattr(old, name))
    owner = uid if ownership.uid is None else ownership.uid, gid if ownership.gid is None else ownership.gid
    new_mode = mode if ownership.mode is None else ownership.mode
    # In a replicated directory, even a change to the same value waits for the other nodes.
    if new != old or (owner, new_mode) != ((uid, gid), mode):
        os.chown(new, *owner)
        os.chmod(new, new_mode)  # After chown, which clears mode bits.


def _create_hard_link_backup(path: Path) -> Path:
    """Create a hard link to the file, which survives its replacement, and return the link's path."""
    number = 1
    while True:
        backup = path.with_name(f"{path.name}{BACKUP_SUFFIX}{'' if number == 1 else number}")
        try:
            os.link(path, backup)
        except FileExistsError:
            number += 1
        else:
            return backup
