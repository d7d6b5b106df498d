"""File utilities for reading configuration files, replacing files atomically and keeping files private."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from hasys.linux import syscalls
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.model.text_file_decoding import decode
from hasys.portable import files as portable_files

if sys.platform == "win32":
    from hasys.portable.windows import security

PUBLIC_MODE = 0o644
"""The mode of a world-readable file."""


def read_text(path: Path) -> str:
    """Read a configuration file that a user wrote.

    Raise ``OSError``, or :class:`ConfigRefused` if its encoding cannot be determined.
    """
    try:
        return decode(str(path), path.read_bytes())
    except Refused as e:
        raise ConfigRefused(str(e)) from None


def read_or_empty(path: Path) -> bytes:
    """Return the content of a file, or no bytes if it cannot be read."""
    try:
        return path.read_bytes()
    except OSError:
        return b""


def replace_file(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Create or replace one file atomically. See :func:`replace_files`."""
    replace_files({path: (content, mode)})


def replace_files(contents: Mapping[Path, tuple[bytes, int]]) -> None:
    """Replace several files durably. ``contents`` maps each path to its content and mode.

    After a crash or with a full disk, each file is either entirely old or entirely new. No file is replaced until all
    the new contents are on disk. May raise ``OSError``.
    """
    staged: dict[Path, Path] = {}
    try:
        for path, (content, mode) in contents.items():
            temporary = path.with_name(f".{path.name}.new")
            temporary.unlink(missing_ok=True)  # also removes a planted symbolic link
            staged[temporary] = path
            create_and_sync_file(temporary, content, mode)
        for temporary, path in staged.items():
            portable_files.replace(temporary, path)
    except OSError:
        for temporary in staged:  # free the space, as the disk may be full
            with suppress(OSError):
                temporary.unlink(missing_ok=True)
        raise
    for directory in {path.parent for path in contents}:
        sync_directory(directory)


def create_and_sync_file(path: Path, content: bytes | str, mode: int = 0o600) -> None:
    """Create a file that has ``mode`` from the start, and write and sync its content. May raise ``OSError``."""
    descriptor = portable_files.open_file(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with open(descriptor, "wb") as file:  # unlike os.write, this writes everything or raises
        portable_files.set_mode(descriptor, mode)
        file.write(content.encode() if isinstance(content, str) else content)
        file.flush()
        os.fsync(descriptor)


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
        path.mkdir(mode=0o700)
        return
    status = path.lstat()
    if stat.S_ISLNK(status.st_mode):
        raise ConfigRefused(
            msg(
                "private_file.directory_is_link",
                "{path} is a symbolic link; remove it, or specify the directory itself",
                path=path,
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
