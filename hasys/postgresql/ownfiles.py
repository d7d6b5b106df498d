"""Files that PostgreSQL reads and hasys writes."""

from __future__ import annotations

import os
import pwd
import shutil
from collections.abc import Sequence
from pathlib import Path

from hasys.files import sync_names, write_new

_BEGIN, _END = "# hasys begins: renewed by hasys, write below", "# hasys ends"
_CLIENTS_BEGIN = "# hasys clients begin: hasys keeps this block last, so your own rules take precedence"
_CLIENTS_END = "# hasys clients end"


def read(path: Path) -> str:
    """A file of a user, in whatever encoding its comments are; empty when there is none. Raises ``OSError``."""
    return path.read_text("utf-8", "surrogateescape") if path.exists() else ""


def write(path: Path, text: str, user: str, mode: int = 0o600, *, durable: bool = True) -> None:
    """Replace the file as a whole, or make it; it belongs to ``user``. Raises ``OSError``."""
    who = pwd.getpwnam(user)
    _replace(path, text, (who.pw_uid, who.pw_gid), mode, durable=durable)


def edit(path: Path, text: str, user: str) -> None:
    """Replace the content of one of the user's files, and keep its owner and mode. Raises ``OSError``."""
    if not path.exists():
        write(path, text, user, 0o640)
        return
    found = path.stat()
    _replace(path, text, (found.st_uid, found.st_gid), found.st_mode & 0o777, durable=True)


def _replace(path: Path, text: str, owner: tuple[int, int], mode: int, *, durable: bool) -> None:
    path = _meant(path)
    draft = path.with_name(f".{path.name}.new")
    draft.unlink(missing_ok=True)
    content = text.encode("utf-8", "surrogateescape")
    if durable:
        write_new(draft, content, mode)
    else:
        draft.touch(0o600, exist_ok=False)  # it may be a secret
        draft.write_bytes(content)
    draft.chmod(mode)
    if os.geteuid() == 0:
        os.chown(draft, *owner)
    draft.replace(path)
    if durable:
        sync_names(path.parent)


def _meant(path: Path) -> Path:
    """Settings may be links into a folder of other tools. One that root did not make may lead anywhere."""
    return path.resolve() if path.is_symlink() and path.lstat().st_uid == 0 else path


def write_copy(source: Path, path: Path, user: str) -> None:
    """The same for a large file with the content of another."""
    draft = path.with_name(f".{path.name}.new")
    with source.open("rb") as there, draft.open("wb") as here:
        shutil.copyfileobj(there, here, 1 << 20)
        here.flush()
        os.fsync(here.fileno())
    draft.chmod(0o600)
    shutil.chown(draft, user, pwd.getpwnam(user).pw_gid)
    draft.replace(path)
    sync_names(path.parent)


def with_block(text: str, lines: Sequence[str], last: Sequence[str] = ()) -> str:
    """Return the user's text with ``lines`` in a marked block before it, and ``last`` in a marked block after it."""
    text = "\n".join([_BEGIN, *lines, _END, ""]) + without_block(text)
    if not last:
        return text
    return text.removesuffix("\n") + "\n".join(["", _CLIENTS_BEGIN, *last, _CLIENTS_END, ""])


def without_block(text: str) -> str:
    """The text as its owner wrote it."""
    return _without(_without(text, _BEGIN, _END), _CLIENTS_BEGIN, _CLIENTS_END)


def _without(text: str, begin: str, end: str) -> str:
    before, found, rest = text.partition(begin + "\n")
    ours, ended, after = rest.partition(end + "\n")
    return before + (after if ended else ours) if found else text  # without its end, somebody's lines may be in it
