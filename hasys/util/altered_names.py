"""restic 0.14 stores link targets and the names of extended attributes as JSON strings, which hold only UTF-8."""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress

from hasys.model.coded_messages import msg
from hasys.model.output_decoding import decode_output

_REPLACEMENT = "\ufffd"
_INVALID_BYTES = dict.fromkeys(range(0xDC80, 0xDD00), _REPLACEMENT)


def alter(name: str) -> str:
    """Return the name as restic restores it. Unlike Python's decoder, restic replaces each invalid byte separately."""
    return os.fsdecode(os.fsencode(name).decode(errors="surrogateescape").translate(_INVALID_BYTES).encode())


def note_backup(directories: Iterable[str]) -> tuple[str, ...]:
    """Return a note if restic may alter something in these directories."""
    found = [path + rest for path in directories for rest in _search(path, lambda name: alter(name) != name)]
    if not found:
        return ()
    note = msg(
        "group_backup.altered_names",
        "restic may alter link targets and names of extended attributes that are not UTF-8; convert them to UTF-8 "
        "(files: {count}, such as {path})",
        count=len(found),
        path=_display(min(found)),
    )
    return (note,)


def note_restore(trees: Mapping[str, str]) -> tuple[str, ...]:
    """Return a note if restic seems to have altered something. ``trees`` has the fetched copy of each directory."""
    mark = os.fsdecode(_REPLACEMENT.encode())
    found = [path + rest for path, tree in trees.items() for rest in _search(tree, lambda name: mark in name)]
    if not found:
        return ()
    note = msg(
        "data_restore.altered_names",
        "in this backup, link targets or names of extended attributes have lost bytes that were not UTF-8; check "
        "them after the restore (files: {count}, such as {path})",
        count=len(found),
        path=_display(min(found)),
    )
    return (note,)


def _search(root: str, matches: Callable[[str], bool]) -> Iterator[str]:
    """Yield the part after ``root`` of each path that has a matching link target or attribute name."""
    pending = [(root, True, False)]
    while pending:
        path, is_directory, is_link = pending.pop()
        with suppress(OSError):  # A note must not make a backup or a restore fail.
            if is_directory:
                with os.scandir(path) as entries:
                    pending += ((item.path, item.is_dir(follow_symlinks=False), item.is_symlink()) for item in entries)
            names = [os.readlink(path)] if is_link else []
            if any(not name.isascii() and matches(name) for name in names + os.listxattr(path, follow_symlinks=False)):
                yield path.removeprefix(root)


def _display(path: str) -> str:
    text = decode_output(os.fsencode(path))[-200:]
    return text if text.isprintable() else repr(text)
