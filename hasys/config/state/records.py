"""Records: small state files that have a checksum and a second copy, so that damage to either is found and repaired.

Both files have the same bytes: the content, and then a seal with a serial number and a checksum. A write replaces the
file before the copy, and a removal begins with the copy. A file that is older than its copy, or missing, is therefore
never the result of a crash. See docs/development/architecture/consensus.md.

Earlier versions read a record like any other file, and write it without a seal. Such a file prevails over the copy.
"""

import errno
import os
import re
import zlib
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from hasys.config.state import damage_notices
from hasys.config.state.damage_notices import Consequence
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util.disk_reserve import Borrower
from hasys.util.files import read_untrusted, replace_file, staging_files, sync_directory

_SEAL = re.compile(rb"(?:\t[ \t]{8}){8}")
"""Eight bytes, each written as a tab and eight bits, which are spaces or tabs.

JSON ignores that as white space. Protobuf skips it as unknown fields, because a tab announces a value of eight bytes.
"""
_SEAL_BYTES = 72
_TO_BLANKS, _TO_BITS = bytes.maketrans(b"01", b" \t"), bytes.maketrans(b" \t", b"01")
_MAX_SERIAL_GAP = 1 << 20
"""A new record starts at a random serial number. A larger gap shows a file from before the record was last removed."""
_UNREADABLE = b"\0unreadable"
_COPY_NAME = re.compile(r"\.(.+)\.copy")


class Damaged(Refused, ValueError):
    """A record has no usable content. The message does not name the way out, which only the caller knows."""


class IfRemoved(Enum):
    """What a reader does if the file is missing although its copy is intact."""

    RESTORE = auto()
    ACCEPT = auto()
    """Continue without the record, because that is safe and an administrator may have intended it."""
    REFUSE = auto()
    """Raise :class:`Damaged`, because an earlier version may have removed the file, and a wrong guess would harm."""


class _Version(NamedTuple):
    serial: int
    content: bytes


def copy_path(path: Path) -> Path:
    return path.with_name(f".{path.name}.copy")


def exists(path: Path) -> bool:
    """Return whether the file or its copy exists. On a failed disk, neither does."""
    return any(map(os.path.exists, (path, copy_path(path))))


def is_marked(path: Path, if_removed: IfRemoved = IfRemoved.RESTORE) -> bool:
    """Return whether a marker is set, and repair it if necessary. A marker is a record without content."""
    with suppress(OSError, Damaged):
        read(path, bytes, if_removed)
    return exists(path)


def list_names(directory: Path) -> list[str]:
    """Return the names of the files in a directory, including the records of which only the copy is left."""
    try:
        names = [file.name for file in directory.iterdir()]
    except FileNotFoundError, NotADirectoryError, PermissionError:
        return []
    copied = {match[1] for name in names if (match := _COPY_NAME.fullmatch(name))}
    return sorted(copied | {name for name in names if not name.startswith(".")})


def write(
    path: Path,
    content: bytes,
    mode: int = 0o600,
    *,
    owner: tuple[int, int] | None = None,
    on_staged: Callable[[], None] = lambda: None,
) -> None:
    """Create or replace a record durably. May raise ``OSError``.

    Earlier versions must tolerate the seal after ``content``, as they do after JSON. A protobuf message will do
    unless they change it and write it back, because it keeps the seal as unknown fields.

    The record certainly has its old content until ``on_staged`` is called.
    """
    files = (path, copy_path(path))
    serials = [version.serial for file in files if (version := _unseal(_read_bytes(file)))]
    serial = max(serials, default=int.from_bytes(os.urandom(4), "big") >> 1)
    data = _seal(_Version(serial + 1, content))

    def replace_both() -> None:
        with staging_files(dict.fromkeys(files, (data, mode)), owner):
            on_staged()

    Borrower(path).run(replace_both, 2 * len(data))


def remove(path: Path, *, durable: bool = True) -> None:
    """Remove a record, if it exists. May raise ``OSError``."""
    for file in (copy_path(path), path):
        with suppress(FileNotFoundError, NotADirectoryError):
            file.unlink()
            if durable:
                sync_directory(path.parent)


def read[T](
    path: Path, parse: Callable[[bytes], T], if_removed: IfRemoved = IfRemoved.RESTORE, *, is_writer: bool = False
) -> T | None:
    """Return the parsed content of a record, or None if there is none. Raise :class:`Damaged` or ``OSError``.

    Any exception of ``parse`` means damage. Damage is repaired if possible, and always leaves a notice. The only
    process that writes the record passes ``is_writer``, to complete a write that a crash or an earlier version has left
    without its copy.
    """
    copy_data, data = _read_pair(path)
    copy = _unseal(copy_data)
    if data is None and (copy is None or if_removed is not IfRemoved.RESTORE):
        if copy_data is not None:
            _handle_removal(path, is_refused=copy is not None and if_removed is IfRemoved.REFUSE)
        return None
    if copy is not None and (version := _unseal(data)) and abs(version.serial - copy.serial) > _MAX_SERIAL_GAP:
        return _restore(path, parse, None, Damaged(msg("record.unrelated", "the file does not belong to its copy")))
    try:
        value = parse(content := _verify(data, copy_data))
    except Exception as error:
        return _restore(path, parse, copy_data, error)
    if copy is None and copy_data is not None:
        damage_notices.leave(copy_path(path), Consequence.REPAIRED)
        _overwrite(copy_path(path), _seal(_unseal(data) or _Version(0, content)), like=path)
    elif is_writer and data != copy_data:
        if copy is not None and copy.content != content and _unseal(data) is None:
            damage_notices.leave(path, Consequence.UNSEALED)
        with suppress(OSError):  # The file itself is intact.
            mode, owner = _permissions(path)
            write(path, content, mode, owner=owner)
    return value


def read_or_refuse[T](path: Path, parse: Callable[[bytes], T], if_removed: IfRemoved = IfRemoved.RESTORE) -> T | None:
    """Like :func:`read`, but raise :func:`refusal` instead of :class:`Damaged`."""
    try:
        return read(path, parse, if_removed)
    except Damaged as error:
        raise refusal(path, error) from None


def refusal(path: Path, error: Damaged) -> Refused:
    """Return the error for a record that is beyond repair, if hasys can continue without it."""
    return Refused(msg("record.beyond_repair", t"cannot read {path} ({error}); remove it and run the command again"))


def _read_bytes(path: Path) -> bytes | None:
    """Return the bytes of a file, or None if there is none. A bad sector counts as damage."""
    try:
        return read_untrusted(path)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return _UNREADABLE


def _read_pair(path: Path) -> tuple[bytes | None, bytes | None]:
    """Return the copy and the file. In this order, another process's write or removal never looks like damage."""
    copy_data, data = _read_bytes(copy_path(path)), _read_bytes(path)
    if data is None and copy_data is not None:
        return _read_bytes(copy_path(path)), _read_bytes(path)
    return copy_data, data


def _verify(data: bytes | None, copy_data: bytes | None) -> bytes:
    """Return the content of the file, or raise :class:`Damaged` if its seal or its copy shows that it is wrong."""
    if data is None:
        raise Damaged(msg("record.missing", "the file is missing"))
    if data is _UNREADABLE:
        raise Damaged(os.strerror(errno.EIO))
    version, copy = _unseal(data), _unseal(copy_data)
    if version is not None:
        if copy is not None and copy.serial > version.serial:
            raise Damaged(msg("record.outdated", "the file is older than its copy"))
        return version.content
    has_bad_seal = bool(_SEAL.fullmatch(data[-_SEAL_BYTES:]))
    if copy is not None and copy_data is not None and data != copy.content:
        has_bad_seal |= copy_data.startswith(data) or (len(data) == len(copy_data) and data.startswith(copy.content))
    if has_bad_seal:
        raise Damaged(msg("record.wrong_checksum", "the checksum is wrong"))
    return data


def _restore[T](path: Path, parse: Callable[[bytes], T], copy_data: bytes | None, error: Exception) -> T:
    """Replace a damaged file with its copy, and return the parsed content."""
    if copy_data is not None and (copy := _unseal(copy_data)) is not None:
        with suppress(Exception):  # If the content was wrong from the start, the copy is no better.
            value = parse(copy.content)
            damage_notices.leave(path, Consequence.REPAIRED)
            _overwrite(path, copy_data, like=copy_path(path))
            return value
    damage_notices.leave(path, Consequence.UNUSABLE)
    raise error if isinstance(error, Damaged) else Damaged(str(error) or type(error).__name__) from None


def _overwrite(path: Path, data: bytes, *, like: Path) -> None:
    """Repair one file without a sync. If that fails or is lost, the other file still serves the next reader."""
    with suppress(OSError):
        mode, owner = _permissions(like)
        replace_file(path, data, mode, owner=owner, durable=False)


def _permissions(path: Path) -> tuple[int, tuple[int, int]]:
    status = path.stat()
    return status.st_mode & 0o777, (status.st_uid, status.st_gid)


def _handle_removal(path: Path, *, is_refused: bool) -> None:
    if is_refused:
        damage_notices.leave(path, Consequence.UNUSABLE)
        raise Damaged(
            msg(
                "record.removed",
                "the file is missing; if it was removed on purpose, remove {copy} too, or else copy that file back",
                copy=copy_path(path),
            )
        )
    damage_notices.leave(path, Consequence.REMOVED)
    with suppress(OSError):
        copy_path(path).unlink()


def _seal(version: _Version) -> bytes:
    serial = (version.serial % (1 << 32)).to_bytes(4, "big")
    fields = serial + zlib.crc32(version.content, zlib.crc32(serial)).to_bytes(4, "big")
    return version.content + b"".join(b"\t" + f"{byte:08b}".encode().translate(_TO_BLANKS) for byte in fields)


def _unseal(data: bytes | None) -> _Version | None:
    """Return what a file contains, or None unless it has an intact seal."""
    if data is None or not _SEAL.fullmatch(seal := data[-_SEAL_BYTES:]):
        return None
    serial = bytes(int(seal[start + 1 : start + 9].translate(_TO_BITS), 2) for start in range(0, 36, 9))
    version = _Version(int.from_bytes(serial, "big"), data[:-_SEAL_BYTES])
    return version if _seal(version) == data else None
