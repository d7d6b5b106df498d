"""Read and atomically replace the files that hasys writes for PostgreSQL."""

import json
import os
import shutil
from collections.abc import Sequence
from pathlib import Path

from hasys.config.state import records
from hasys.linux import selinux
from hasys.util import name_service
from hasys.util.files import path_exists, read_regular, replace_file, replacing

_BEGIN, _END = "# hasys begins: renewed by hasys, write below", "# hasys ends"
_CLIENTS_BEGIN = "# hasys clients begin: hasys keeps this block last, so your own rules take precedence"
_CLIENTS_END = "# hasys clients end"


def read_file(path: Path) -> str:
    """Return the text of a user's file, whatever its encoding, or "" if it is missing. Raise ``OSError`` on failure."""
    text = read_regular(path).decode("utf-8", "surrogateescape") if path_exists(path) else ""
    return text.replace("\r\n", "\n").replace("\r", "\n")


def owner_ids(user: str) -> tuple[int, int]:
    """Return the IDs of a user and of the user's primary group."""
    account = name_service.find_user(user)
    return account.pw_uid, account.pw_gid


def write_file(path: Path, text: str, user: str, mode: int = 0o600, *, durable: bool = True) -> None:
    """Create or atomically replace a file that belongs to ``user``. Raise ``OSError`` on failure."""
    _replace(path, text, owner_ids(user), mode, durable=durable)


def write_record(path: Path, content: object, user: str) -> None:
    """Create or replace a JSON record of hasys that belongs to ``user``. Raise ``OSError`` on failure."""
    records.write(path, json.dumps(content).encode() + b"\n", owner=owner_ids(user) if os.geteuid() == 0 else None)


def make_runtime_directory(directory: Path) -> None:
    """Create a directory below /run for files that the server reads. Raise ``OSError`` on failure."""
    directory.mkdir(mode=0o711, parents=True, exist_ok=True)
    selinux.set_type(directory, "postgresql_etc_t")


def rewrite_keeping_permissions(path: Path, text: str, user: str) -> None:
    """Replace the content of one of the user's files, keeping its owner and mode. Raise ``OSError`` on failure."""
    if not path_exists(path):
        write_file(path, text, user, 0o640)
        return
    info = path.stat()
    _replace(path, text, (info.st_uid, info.st_gid), info.st_mode & 0o777, durable=True)


def _replace(path: Path, text: str, owner: tuple[int, int], mode: int, *, durable: bool) -> None:
    path, content = _follow_root_owned_symlink(path), text.encode("utf-8", "surrogateescape")
    replace_file(path, content, mode, owner=owner if os.geteuid() == 0 else None, durable=durable, policy_label=True)


def _follow_root_owned_symlink(path: Path) -> Path:
    """Follow ``path`` if it is a symbolic link that root owns.

    Configuration files may be links into the directory of another tool. A link that root did not create could lead
    anywhere.
    """
    return path.resolve() if path.is_symlink() and path.lstat().st_uid == 0 else path


def copy_file(source: Path, path: Path, user: str) -> None:
    """Atomically create ``path`` as a copy of the large file ``source``, owned by ``user``."""
    with source.open("rb") as reader, replacing(path, owner=owner_ids(user)) as writer:
        shutil.copyfileobj(reader, writer, 1 << 20)


def with_managed_blocks(text: str, lines: Sequence[str], trailing: Sequence[str] = ()) -> str:
    """Return the user's text with ``lines`` in a marked block before it, and ``trailing`` in a marked block after
    it.
    """
    text = "\n".join([_BEGIN, *lines, _END, ""]) + without_managed_blocks(text)
    if not trailing:
        return text
    return text.removesuffix("\n") + "\n".join(["", _CLIENTS_BEGIN, *trailing, _CLIENTS_END, ""])


def with_blocks_of(previous: str, text: str) -> str:
    """Return the user's new ``text`` with the marked blocks that the ``previous`` content of the file has."""
    if _BEGIN not in previous:
        return text
    return with_managed_blocks(
        text, _block_lines(previous, _BEGIN, _END), _block_lines(previous, _CLIENTS_BEGIN, _CLIENTS_END)
    )


def _block_lines(text: str, begin: str, end: str) -> list[str]:
    block, has_end, _ = text.partition(begin + "\n")[2].partition(end + "\n")
    return block.splitlines() if has_end else []


def without_managed_blocks(text: str) -> str:
    """Return the text as the user wrote it, without the blocks that hasys added."""
    return _strip_block(_strip_block(text, _BEGIN, _END), _CLIENTS_BEGIN, _CLIENTS_END)


def _strip_block(text: str, begin: str, end: str) -> str:
    before, has_begin, rest = text.partition(begin + "\n")
    block, has_end, after = rest.partition(end + "\n")
    return before + (after if has_end else block) if has_begin else text  # An unterminated block may hold user lines.
