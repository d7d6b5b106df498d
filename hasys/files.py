"""Files: read as people save them, replaced as a whole, and kept from everybody else."""

from __future__ import annotations

import fcntl
import os
import stat
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from hasys import syscalls
from hasys.model.encodings import decode
from hasys.model.errors import ConfigRefused, Refused

PUBLIC_MODE = 0o644
"""Mode of a file that anybody may read."""


def read_text(path: Path) -> str:
    """A settings file that people write. Raises ``OSError``, :class:`ConfigRefused` for an encoding that is unclear."""
    try:
        return decode(str(path), path.read_bytes())
    except Refused as e:
        raise ConfigRefused(str(e)) from None


def replace_file(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Replace one file, or make it: see :func:`replace_files`."""
    replace_files({path: (content, mode)})


def replace_files(contents: Mapping[Path, tuple[bytes, int]]) -> None:
    """Replace files (path: content and mode), durably when this returns. A crash or a full disk leaves each file old or
    new, never a part of it; nothing is replaced before every new content is on disk. Raises ``OSError``."""
    staged: dict[Path, Path] = {}
    try:
        for path, (content, mode) in contents.items():
            temporary = path.with_name(f".{path.name}.new")
            temporary.unlink(missing_ok=True)  # also a link that somebody put there
            staged[temporary] = path
            write_new(temporary, content, mode)
        for temporary, path in staged.items():
            temporary.replace(path)
    except OSError:
        for temporary in staged:  # a full disk needs the room
            with suppress(OSError):
                temporary.unlink(missing_ok=True)
        raise
    for directory in {path.parent for path in contents}:
        sync_directory(directory)


def write_new(path: Path, content: bytes | str, mode: int = 0o600) -> None:
    """A new file with this mode from its first byte, whole and on disk when this returns. Raises ``OSError``."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)
    with open(descriptor, "wb") as file:  # unlike os.write it writes everything, or raises
        os.fchmod(descriptor, mode)
        file.write(content.encode() if isinstance(content, str) else content)
        file.flush()
        os.fsync(descriptor)


@contextmanager
def memory_file(content: bytes) -> Iterator[BinaryIO]:
    """To be read by a program as its input. No pipe: that breaks when a program ends before it has read all."""
    with open(syscalls.memfd_create("hasys"), "w+b") as file:
        file.write(content)
        file.seek(0)
        yield file


def sync_directory(directory: Path) -> None:
    """Return when every rename in the folder survives a power cut."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@contextmanager
def exclusive_lock(path: Path, busy_message: str) -> Iterator[None]:
    """Nobody else is in here with this file or folder at the same time. Raises :class:`Refused` with what to say."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Refused(busy_message) from None
        yield
    finally:
        os.close(descriptor)


def check_private(file: Path) -> None:
    """Raises :class:`ConfigRefused` for a secret that others may read, like ssh does; OSError when it is missing."""
    mode = file.stat().st_mode
    if mode & (stat.S_IRWXG | stat.S_IRWXO):
        raise ConfigRefused(f"{file} can be read by others (mode {stat.S_IMODE(mode):04o}): chmod 600 it")


def signature(path: Path) -> tuple[int, int, int] | None:
    """Another one once the file was replaced or written; None: there is none."""
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_mtime_ns, status.st_ino, status.st_size


def ensure_private_directory(path: Path) -> None:
    """Make the folder, for its owner alone. Raises :class:`ConfigRefused` for one that somebody else could have
    prepared: a link, of another user, or one that others may write to."""
    for parent in reversed(path.parents):
        if not parent.exists():
            parent.mkdir(mode=0o755, exist_ok=True)
            parent.chmod(0o755)
    with suppress(FileExistsError):
        path.mkdir(mode=0o700)
        return
    status = path.lstat()
    if stat.S_ISLNK(status.st_mode):
        raise ConfigRefused(f"{path} is a symbolic link: remove it, or name the folder itself")
    if status.st_uid not in (0, os.geteuid()):
        raise ConfigRefused(f"{path} belongs to another user (uid {status.st_uid}): remove it")
    if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise ConfigRefused(f"{path} can be written by others (mode {stat.S_IMODE(status.st_mode):04o}): chmod 700 it")
