"""File utilities for reading configuration files, replacing files atomically and keeping files private."""

import errno
import os
import stat
import sys
import zlib
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from hasys.linux import selinux, syscalls
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.model.text_file_decoding import decode
from hasys.portable import files as portable_files
from hasys.util.disk_reserve import Borrower

if sys.platform == "win32":
    from hasys.portable.windows import security

PUBLIC_MODE = 0o644
"""The mode of a world-readable file."""
MAX_TEXT_BYTES = 16 << 20
"""The size up to which a user's file is read, unless its reader has a lower limit."""
MAX_NOTE_BYTES = 64 << 10
"""The size up to which a PID file, a lock file or a similar note of an application is read."""
_MAX_NAME_BYTES = 255


def read_regular(path: Path, max_bytes: int | None = MAX_TEXT_BYTES) -> bytes:
    """Return the content of a file. Raise ``OSError``, also if it is larger than ``max_bytes``, a pipe or a device.

    A pipe would block, and merely opening a device can have effects. A link to /dev/null counts as an empty file.
    """
    with open_regular(path) as file:
        return (file.read() or b"") if max_bytes is None else read_limited(file, max_bytes)


def open_regular(path: Path) -> BinaryIO:
    """Open a file for reading. Raise ``OSError``, also if it is a pipe or a device."""
    check_regular(path)
    return open(path, "rb", opener=_open_despite_lease)


def read_limited(file: BinaryIO, max_bytes: int) -> bytes:
    """Return the rest of an open file. Raise ``OSError``, also if that is longer than ``max_bytes``."""
    content = bytearray()
    while len(content) <= max_bytes:  # One call would allocate the whole limit, which the guard locks in memory.
        if not (part := file.read(1 << 16)):
            return bytes(content)
        content += part
    raise OSError(errno.EFBIG, msg("files.too_large", "larger than {limit} bytes", limit=max_bytes), str(file.name))


def check_regular(path: Path) -> None:
    """Raise ``OSError`` if a path is missing, a pipe or a device. Call this before a library opens a user's file."""
    mode = path.stat().st_mode
    if not (stat.S_ISREG(mode) or stat.S_ISDIR(mode) or os.path.realpath(path) == os.devnull):
        raise OSError(errno.EINVAL, msg("files.not_regular", "not a regular file"), str(path))


def open_without_blocking(path: str, flags: int) -> int:
    """Open a file without waiting, in case it has just been replaced by a named pipe."""
    return os.open(path, flags | getattr(os, "O_NONBLOCK", 0))


def _open_despite_lease(path: str, flags: int) -> int:
    """Like :func:`open_without_blocking`, but wait until Samba or the NFS server has given up its lease on the file.

    The kernel ends that wait after ``fs.lease-break-time``.
    """
    if sys.platform == "win32":
        return os.open(path, flags)
    try:
        return open_without_blocking(path, flags)
    except BlockingIOError:
        handle = os.open(path, os.O_PATH)  # The holder has been notified, and could put a pipe in the file's place.
        try:
            if not stat.S_ISREG(os.fstat(handle).st_mode):
                raise
            return os.open(f"/proc/self/fd/{handle}", flags)
        finally:
            os.close(handle)


def read_text(path: Path, *, may_be_pipe: bool = False) -> str:
    """Read a configuration file that a user wrote.

    Raise ``OSError``, or :class:`ConfigRefused` if its encoding cannot be determined.
    """
    try:
        return decode(str(path), path.read_bytes() if may_be_pipe else read_regular(path))
    except Refused as e:
        raise ConfigRefused(str(e)) from None


def read_or_empty(path: Path, max_bytes: int | None = None) -> bytes:
    """Return the content of a file, or no bytes if :func:`read_regular` fails. Give a limit for a user's file."""
    try:
        return read_regular(path, max_bytes)
    except OSError:
        return b""


def read_note(path: Path) -> str:
    """Return the stripped text of a short file that an application has written, or "" if :func:`read_regular` fails."""
    return read_or_empty(path, MAX_NOTE_BYTES).decode(errors="replace").strip()


def read_untrusted(path: Path, max_bytes: int = -1) -> bytes:
    """Read a file that another user may have replaced with a link or a pipe. May raise ``OSError``."""
    flags = os.O_RDONLY | getattr(os, "O_NONBLOCK", 0)
    with open(portable_files.open_file(path, flags, follow_links=False), "rb") as file:
        return file.read(max_bytes) or b""


def read_end(path: Path, max_bytes: int) -> bytes:
    """Return the last bytes of a file, or none if it does not exist. May raise ``OSError``."""
    with suppress(FileNotFoundError), path.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - max_bytes))
        return file.read(max_bytes)
    return b""


def path_exists(path: Path) -> bool:
    """Unlike ``Path.exists``, raise ``OSError`` if the disk cannot tell, as after an I/O error.

    Code that manages data must not take that for a missing file, and then replace or skip it.
    """
    return _mode_of(path) is not None


def is_directory(path: Path) -> bool:
    """See :func:`path_exists`."""
    return stat.S_ISDIR(_mode_of(path) or 0)


def is_regular_file(path: Path) -> bool:
    """See :func:`path_exists`."""
    return stat.S_ISREG(_mode_of(path) or 0)


def _mode_of(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.EBADF, errno.ELOOP):
            raise
    except ValueError:  # The name has a null character.
        pass
    return None


def nearest_existing(path: Path) -> Path:
    """Return the path if it exists, or else its nearest ancestor that does."""
    return next(candidate for candidate in (path, *path.parents) if path_exists(candidate))


def replace_file(
    path: Path,
    content: bytes,
    mode: int = 0o600,
    *,
    owner: tuple[int, int] | None = None,
    durable: bool = True,
    policy_label: bool = False,
) -> None:
    """Create or replace one file atomically, on a full disk with the reserve that serves it. See :func:`replacing`."""

    def write() -> None:
        with replacing(path, mode, owner=owner, durable=durable, policy_label=policy_label) as file:
            file.write(content)

    Borrower(path).run(write, len(content))


@contextmanager
def replacing(
    path: Path,
    mode: int = 0o600,
    *,
    owner: tuple[int, int] | None = None,
    durable: bool = True,
    policy_label: bool = False,
) -> Iterator[BinaryIO]:
    """Yield a new file that replaces ``path`` atomically when the block ends without an error. May raise ``OSError``.

    ``owner`` is a user ID and a group ID. Without ``durable`` nothing is synced, which suits files below /run. The file
    keeps the SELinux label of the one that it replaces. If there is none, it inherits a label from its directory, or
    gets the one that the policy assigns to the path if ``policy_label`` is set. Concurrent writers of one path need a
    lock; without it, the earlier one fails.
    """
    with _temporary_path(path) as temporary:
        with _creating(temporary, mode, owner, durable=durable) as file:
            selinux.label_replacement(temporary, path, use_policy=policy_label)
            yield file
        portable_files.replace(temporary, path)
    if durable:
        sync_directory(path.parent)


def replace_files(contents: Mapping[Path, tuple[bytes, int]]) -> None:
    """Replace several files durably. ``contents`` maps each path to its content and mode.

    After a crash or with a full disk, each file is either entirely old or entirely new. No file is replaced until all
    the new contents are on disk. May raise ``OSError``.
    """
    with staging_files(contents):
        pass


@contextmanager
def staging_files(contents: Mapping[Path, tuple[bytes, int]], owner: tuple[int, int] | None = None) -> Iterator[None]:
    """Like :func:`replace_files`, with a block that runs before the files are replaced in their order."""
    with ExitStack() as stack:
        staged = {path: stack.enter_context(_temporary_path(path)) for path in contents}
        for path, (content, mode) in contents.items():
            with _creating(staged[path], mode, owner) as file:
                selinux.label_replacement(staged[path], path, use_policy=False)
                file.write(content)
        yield
        for path, temporary in staged.items():
            portable_files.replace(temporary, path)
    for directory in {path.parent for path in contents}:
        sync_directory(directory)


def replace_symlink(path: Path, target: Path, *, owner: tuple[int, int] | None = None, durable: bool = True) -> None:
    """Make ``path`` a symbolic link to ``target`` atomically. May raise ``OSError``."""
    with _temporary_path(path) as temporary:
        temporary.symlink_to(target)
        _set_owner(temporary, owner)
        portable_files.replace(temporary, path)
    if durable:
        sync_directory(path.parent)


def create_and_sync_file(path: Path, content: bytes | str, mode: int = 0o600) -> None:
    """Create a file that has ``mode`` from the start, and write and sync its content. May raise ``OSError``."""
    with _creating(path, mode) as file:
        file.write(content.encode() if isinstance(content, str) else content)


class _ConcurrentWrite(OSError):
    """Another writer has taken the name of a file that is being written."""


@contextmanager
def _temporary_path(path: Path) -> Iterator[Path]:
    """Yield a free name beside ``path``. It is always the same, so that crashes do not accumulate files."""
    name = f".{path.name}.hasys-new"
    if len(encoded := os.fsencode(name)) > _MAX_NAME_BYTES:
        name = f".{zlib.crc32(encoded):x}.hasys-new"
    temporary = path.with_name(name)
    temporary.unlink(missing_ok=True)  # also removes a planted symbolic link
    try:
        yield temporary
    except _ConcurrentWrite, FileExistsError:
        raise  # The name belongs to the other writer.
    except BaseException:
        with suppress(OSError):  # free the space, as the disk may be full
            temporary.unlink()
        raise


@contextmanager
def _creating(
    path: Path, mode: int, owner: tuple[int, int] | None = None, *, durable: bool = True
) -> Iterator[BinaryIO]:
    descriptor = portable_files.open_file(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600 if owner else mode)
    with open(descriptor, "wb") as file:  # unlike os.write, this writes everything or raises
        _set_owner(descriptor, owner)
        portable_files.set_mode(descriptor, mode)  # A change of the owner clears mode bits.
        yield file
        file.flush()
        if durable:
            os.fsync(descriptor)
        status = os.fstat(descriptor)
        if not status.st_nlink and not os.path.samestat(status, path.lstat()):  # Some file systems count no links.
            raise _ConcurrentWrite(errno.EBUSY, os.strerror(errno.EBUSY), str(path))


def _set_owner(target: int | Path, owner: tuple[int, int] | None) -> None:
    if sys.platform == "win32":
        return
    if owner:
        os.chown(target, *owner, follow_symlinks=isinstance(target, int))


@contextmanager
def memory_file(content: bytes) -> Iterator[BinaryIO]:
    """Yield an in-memory file with this content, for use as the input of a program.

    A pipe would break if the program exited before reading everything.
    """
    with open(syscalls.memfd_create("hasys"), "w+b") as file:
        file.write(content)
        file.seek(0)
        yield file


def sync_directory(directory: Path) -> None:
    """Sync a directory, so that every rename in it survives a power failure."""
    portable_files.sync_directory(directory)


@contextmanager
def exclusive_lock(path: Path, busy_message: str) -> Iterator[None]:
    """Hold an exclusive lock on a file or directory. Raise :class:`Refused` with ``busy_message`` if it is taken."""
    descriptor = portable_files.open_for_lock(path)
    try:
        try:
            portable_files.lock(descriptor)
        except BlockingIOError:
            raise Refused(busy_message) from None
        yield
    finally:
        os.close(descriptor)


@contextmanager
def lock_directory(directory: Path) -> Iterator[None]:
    """Hold an exclusive lock on a directory, waiting until it is free. May raise ``OSError``."""
    descriptor = portable_files.open_for_lock(directory)
    try:
        portable_files.lock(descriptor, wait=True)
        yield
    finally:
        os.close(descriptor)


def check_private(file: Path) -> None:
    """Raise :class:`ConfigRefused` if other users can access a secret file, as ssh does, or ``OSError`` if it is
    missing.
    """
    if sys.platform == "win32":
        security.check_private_file(file)
        return
    mode = file.stat().st_mode
    if mode & (stat.S_IRWXG | stat.S_IRWXO):
        raise ConfigRefused(
            msg(
                "private_file.accessible",
                "{path} is accessible to other users (mode {mode:04o}); run chmod 600 on it",
                path=file,
                mode=stat.S_IMODE(mode),
            )
        )


def signature(path: Path) -> tuple[int, int, int] | None:
    """Return a value that changes whenever the file is replaced or written, or None if the file does not exist."""
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_mtime_ns, status.st_ino, status.st_size


def ensure_private_directory(path: Path) -> None:
    """Create a directory that only its owner can access, or validate an existing one.

    Raise :class:`ConfigRefused` if another user could have prepared it, which means that it is a symbolic link, belongs
    to another user, or is writable by others.
    """
    if sys.platform == "win32":
        portable_files.make_private_directory(path)
        security.check_own_directory(path)
        return
    for parent in reversed(path.parents):
        if not parent.exists():
            parent.mkdir(mode=0o755, exist_ok=True)
            parent.chmod(0o755)
    with suppress(FileExistsError):
        Borrower(path).run(lambda: path.mkdir(mode=0o700))
        return
    status = path.lstat()
    if stat.S_ISLNK(status.st_mode):
        raise ConfigRefused(
            msg(
                "private_file.directory_is_link",
                t"{path} is a symbolic link; remove it, or specify the directory itself",
            )
        )
    if status.st_uid not in (0, os.geteuid()):
        raise ConfigRefused(
            msg(
                "private_file.directory_foreign_owner",
                "{path} belongs to another user (uid {uid}); remove it",
                path=path,
                uid=status.st_uid,
            )
        )
    if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise ConfigRefused(
            msg(
                "private_file.directory_writable",
                "{path} is writable by other users (mode {mode:04o}); run chmod 700 on it",
                path=path,
                mode=stat.S_IMODE(status.st_mode),
            )
        )
